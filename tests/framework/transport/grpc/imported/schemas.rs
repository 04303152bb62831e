//! The schemas that `blixard-rpc-build` accepts, and its errors for the others.

use std::fs;

use blixard_harness::folder::Folder;
use blixard_rpc_build::Builder;

/// A folder with `a.proto`, its imports and the generated code.
struct Project(Folder);

impl Project {
    fn new() -> Self {
        Self(Folder::new("imported"))
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    /// Generates the package `a`. `rest` starts in line 2.
    fn compile(&self, builder: Builder, rest: &str) -> Result<(), String> {
        self.write("a.proto", format!("syntax = 'proto3'; package a;\n{rest}"));
        let root = self.0.path();
        builder
            .out_dir(root.join("out"))
            .compile([root.join("a.proto")], [root])
            .map_err(|it| it.to_string())
    }

    fn code(&self) -> String {
        fs::read_to_string(self.0.path().join("out/a.rs")).unwrap()
    }

    /// Checks the error of a schema, and that the previous code remains.
    fn rejects(&self, rest: &str, place: &str, cause: &str) {
        self.compile(Builder::new(), "message Previous {}").unwrap();
        let before = self.code();
        let error = self.compile(Builder::new(), rest).expect_err(rest);
        assert!(
            error.starts_with(place) && error.contains(cause),
            "{rest}: {error}"
        );
        assert_eq!(self.code(), before);
    }
}

#[test]
fn invalid_schemas_name_the_place_and_overwrite_nothing() {
    let project = Project::new();
    project.write("cycle.proto", "\n\nimport 'a.proto';");
    project.write("binary.proto", b"\n\n\n// \0\xe9\n");
    project.write("wide.proto", b"\xff\xfe\n\0\0\xd8\n\0");
    project.write("new.proto", "edition = '2023';");
    for (rest, place, cause) in [
        ("message B { Missing m = 1; }", "a.proto:2:13", "Missing"),
        ("message B { int32 = 1; }", "a.proto:2:", "expected"),
        ("import 'b.proto';", "a.proto:2:", "b.proto"),
        ("import 'a.proto';", "a.proto:2:", "import cycle"),
        ("import 'cycle.proto';", "cycle.proto:3:", "import cycle"),
        ("import 'binary.proto';", "binary.proto:4:", "UTF-8"),
        ("import 'wide.proto';", "wide.proto:2:", "UTF-8"),
        ("import 'new.proto';", "new.proto:1:", "--descriptors"),
    ] {
        project.rejects(rest, place, cause);
    }
    project.write("out/mod.rs", "// mine");
    let error = project.compile(Builder::new(), "message B {}").unwrap_err();
    assert!(error.contains("was not generated"), "{error}");
    assert!(project.code().contains("Previous"));
}

#[test]
fn copies_of_built_in_files_are_ignored() {
    let project = Project::new();
    for name in ["descriptor", "timestamp", "compiler/plugin"] {
        let name = format!("google/protobuf/{name}.proto");
        project.write(&name, "option from_a_later_release = true;");
        let rest = format!("import '{name}';");
        project.compile(Builder::new(), &rest).unwrap();
    }
}

#[test]
fn files_of_windows_editors_are_read() {
    let (project, text) = (Project::new(), "\u{feff}package a;\r\nmessage B {}\r\n");
    let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
    for bytes in [
        text.into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        project.write("b.proto", bytes);
        project
            .compile(Builder::new(), "import 'b.proto';")
            .unwrap();
        assert!(project.code().contains("struct B"));
    }
}

#[test]
fn a_file_is_not_replaced_with_that_of_an_earlier_folder() {
    let project = Project::new();
    project.write("first/a.proto", "");
    project.write("second/a.proto", "");
    let path = |name| project.0.path().join(name);
    let error = Builder::new()
        .out_dir(path("out"))
        .compile([path("second/a.proto")], ["first", "second"].map(path))
        .unwrap_err();
    assert!(error.to_string().contains("is shadowed by"), "{error}");
}

#[test]
fn collisions_in_rust_name_both_places() {
    let project = Project::new();
    let cases = "\
        type `FooBar`: message FooBar {} | message Foo_Bar {}
        type `Ab`: message AB {} | enum Ab { X = 0; }
        type `B`: message M { message B {} | message b {} }
        type `BOneOf`: message M { message B {} message BOneOf {} | oneof b { bool c = 1; } }
        variant `X`: enum E { E_X = 0; | X = 1; }
        field `b`: message M { bool B = 1; | oneof b { bool c = 2; } }
        field `b`: message M { oneof B { bool c = 1; } | oneof b { bool d = 2; } }
        method `set_b`: enum E { X = 0; } message M { E b = 1; | optional bool set_b = 2; }
        method `push_b`: enum E { X = 0; } message M { repeated E b = 1; | E push_b = 2; }
        method `get_b`: enum E { X = 0; } message M { map<bool, E> b = 1; | E get_b = 2; }";
    for case in cases.lines() {
        let (name, rest) = case.trim().split_once(": ").unwrap();
        for part in [name, "(a.proto:2:"] {
            project.rejects(&rest.replace('|', "\n"), "a.proto:3:", part);
        }
    }
    // Only proto2 allows fields that differ in case alone.
    for (name, fields) in [
        ("variant `Id`", "oneof o { bool id = 1;\nbool ID = 2; }"),
        ("field `id`", "required bool id = 1;\nrequired bool ID = 2;"),
    ] {
        project.write("b.proto", format!("message M {{ {fields} }}"));
        project.rejects("import 'b.proto';", "b.proto:2:", name);
    }
    for (other, name) in [("a", "type `B`"), ("A", "type `B`"), ("a.b", "module `b`")] {
        project.write("b.proto", format!("package {other}; message b {{}}"));
        for part in [name, "(b.proto:1:"] {
            let rest = "import 'b.proto'; message B { message C {} }";
            project.rejects(rest, "a.proto:2:", part);
        }
    }
    for rest in [
        "message _ {}",
        "message M { bool __ = 1; }",
        "service _ {}",
        "message M {} service S { rpc _(M) returns (M); }",
    ] {
        project.rejects(rest, "a.proto:2:", "no name in Rust");
    }
}

#[test]
fn similar_names_that_differ_in_rust_are_accepted() {
    let project = Project::new();
    project.write("b.proto", "package a.b; message C {}");
    project.write("upper.proto", "package A; service S {}");
    let cases = "\
        Foobar: message FooBar {} message Foobar {}
        X = 0: enum E { option allow_alias = true; E_X = 0; X = 0; }
        BOneOf: message M { message B {} oneof b { bool c = 1; } }
        set_b: enum E { X = 0; } message M { optional E b = 1; bool set_b = 2; }
        struct B: import 'b.proto'; message B { map<bool, bool> c = 1; optional bool d = 2; }
        trait FooBarRpc: service FooBar {} service Foo_Bar {}
        trait SRpc: import 'upper.proto'; service S {}
        fn get_(: message M {} service S { rpc Get(M) returns (M); rpc get(M) returns (M); }";
    for case in cases.lines() {
        let (part, rest) = case.trim().split_once(": ").unwrap();
        project.compile(Builder::new(), rest).unwrap();
        assert!(project.code().contains(part), "{}", project.code());
    }
}

#[test]
fn settings_of_prost_resolve_collisions() {
    let (values, types) = ("enum E { E_X = 0; X = 1; }", "message B {} message b {}");
    let external = |name| Builder::new().prost(|it| it.extern_path(name, "::other::Name"));
    for (builder, rest) in [
        (Builder::new().prost(|it| it.retain_enum_prefix()), values),
        (external(".a.E"), values),
        (external(".a"), types),
        (external(".a.B"), types),
        (external(".a.b"), types),
    ] {
        Project::new().compile(builder, rest).unwrap();
    }
}
