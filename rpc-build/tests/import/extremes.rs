//! Schemas that are valid but unusual, in their names or in their depth.

use blixard_rpc_build::prost_build::{Config, Module};

use crate::{Project, file};

const PROTO3: &str = "syntax = 'proto3'; package p;";

#[test]
fn shared_types_are_visited_once() {
    let project = Project::new();
    let level = |n| {
        format!(
            "message M{n} {{ M{0} a = 1; oneof o {{ M{0} b = 2; }} }}",
            n + 1
        )
    };
    let levels: String = (0..64).map(level).collect();
    project
        .import("a.proto", format!("{PROTO3} {levels} message M64 {{}}"))
        .unwrap();
    assert_eq!(
        project.code("p").matches("Copy, PartialEq, Eq").count(),
        129
    );
}

#[test]
fn messages_derive_the_same_traits_as_with_prost_alone() {
    let project = Project::new();
    let mut source = "package p; enum E { A = 0; } message Leaf {}".to_owned();
    let types = "double float int32 fixed64 bool string bytes E Leaf Inner".split(' ');
    let fields =
        types.flat_map(|it| ["optional", "repeated"].map(|label| format!("{label} {it} x = 1;")));
    let others = [
        "optional group G = 1 {}",
        "map<bool, Leaf> x = 1;",
        "optional Leaf boxed = 1;",
        "oneof o { Leaf boxed = 1; }",
    ];
    for (n, field) in fields.chain(others.map(String::from)).enumerate() {
        source +=
            &format!("message M{n} {{ message Inner {{ {field} }} oneof o {{ Inner x = 1; }} }}");
    }
    project.write("a.proto", source);
    let builder = project.builder().prost(|it| it.boxed("boxed"));
    builder.compile(["a.proto"], [&project.0]).unwrap();

    let (module, file) = (
        Module::from_parts(["p"]),
        file(&project.descriptors("p"), "a.proto"),
    );
    let alone = Config::new()
        .boxed("boxed")
        .generate(vec![(module.clone(), file.proto().clone())]);
    assert_eq!(project.code("p"), alone.unwrap()[&module]);
}

#[test]
fn similar_names_follow_the_rules_of_protoc() {
    let legacy = "option deprecated_legacy_json_field_conflicts = true;";
    for (head, option, second, json) in [
        ("package p;", "", "line1 = 2", Some("line1")),
        (PROTO3, "", "li_ne1 = 2", Some("liNe1")),
        (PROTO3, legacy, "b = 2 [json_name = 'line1']", Some("line1")),
        (PROTO3, "", "line1 = 2", None),
    ] {
        let project = Project::new();
        let fields =
            format!("optional int32 line_1 = 1 [debug_redact = true]; repeated int32 {second};");
        let result = project.import(
            "a.proto",
            format!("{head}\nmessage M {{ {option} {fields} }}"),
        );
        let Some(json) = json else {
            let error = result.unwrap_err();
            assert!(
                error.contains("a.proto:2:") && error.contains("'line1'"),
                "{error}"
            );
            continue;
        };
        result.unwrap();
        let (code, file) = (
            project.code("p"),
            file(&project.descriptors("p"), "a.proto"),
        );
        let fields = file.proto().message_type[0].field.iter();
        assert!(fields.map(|it| it.json_name()).eq(["line1", json]));
        assert_eq!(file.proto().syntax() == "proto3", head == PROTO3);
        assert_eq!(code.contains("packed = \"false\""), head != PROTO3);
        assert!(code.contains("REDACTED"));
    }
}

#[test]
fn imports_may_form_long_chains() {
    for (files, width, kind) in [(4, 1, "public"), (64, 3, "public"), (1000, 1, "")] {
        let project = Project::new();
        for n in 0..files {
            let imports = (n + 1..=files)
                .take(width)
                .map(|it| format!("import {kind} '{it}.proto';"));
            project.write(&format!("{n}.proto"), String::from_iter(imports));
        }
        project.write(&format!("{files}.proto"), "message Last {}");
        let used = if kind.is_empty() { "bool" } else { "Last" };
        project
            .import(
                "a.proto",
                format!("{PROTO3} import '0.proto'; message M {{ {used} x = 1; }}"),
            )
            .unwrap();
        let first = file(&project.descriptors("p"), "0.proto");
        assert_eq!(first.proto().dependency.len(), width);
        assert_eq!(first.proto().public_dependency.is_empty(), kind.is_empty());
    }
}

#[test]
fn options_have_a_limited_depth() {
    let head = "import 'google/protobuf/descriptor.proto'; message R { optional R r = 1; }
        extend google.protobuf.FileOptions { optional R r = 5000; } option (r)";
    for levels in [90, 5000] {
        let [open, close, path] = ["r{", "}", ".r"].map(|it| it.repeat(levels));
        for rest in [format!("= {{{open}{close}}};"), format!("{path} = {{}};")] {
            let error = Project::new()
                .import("a.proto", format!("{head}{rest}"))
                .err();
            let expected = "a.proto:2: a name or an option has more than 100 levels";
            assert_eq!(error.as_deref(), (levels > 100).then_some(expected));
        }
    }
}
