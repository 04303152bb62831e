//! Several imports into one folder.

use std::fs;

use crate::{Project, file};

fn service(package: &str, name: &str) -> String {
    let package = match package {
        "_" => String::new(),
        _ => format!("package {};", package.replace("r#", "")),
    };
    format!(
        "{package} message {name}M {{}} service {name} {{ rpc Get({name}M) returns ({name}M); }}"
    )
}

#[test]
fn a_second_import_keeps_the_first_with_its_settings() {
    for (first, second) in [("a", "b"), ("a", "a"), ("_", "_"), ("a.r#type", "a")] {
        for name in ["one.proto", "two.proto"] {
            let project = Project::new();
            project.write("one.proto", service(first, "One"));
            let builder = project.builder().context(true).default_bodies(true);
            builder.compile(["one.proto"], [&project.0]).unwrap();
            project.import(name, service(second, "Two")).unwrap();
            for (package, part) in [
                (first, "trait One "),
                (first, "cx: &"),
                (first, "unimplemented"),
                (second, "trait Two "),
            ] {
                assert_eq!(project.code(package).matches(part).count(), 1, "{part}");
                let include = format!("\"{package}.rs\"");
                assert_eq!(project.code("mod").matches(&include).count(), 1);
            }
            let before = project.descriptors(second);
            project.import(name, service(second, "Two")).unwrap();
            assert_eq!(project.descriptors(second), before);
            project.import("one.proto", service(first, "One")).unwrap();
            assert!(!project.code(first).contains("cx: &"));
            assert!(project.code(second).contains("trait Two "));
        }
    }
}

#[test]
fn a_shared_file_is_updated_under_any_name() {
    let project = Project::new();
    project.write("c.proto", "package c; message C {} message Old {}");
    let user = "package a; import 'c.proto'; message A { optional c.C c = 1; }";
    project.import("a.proto", user).unwrap();
    project
        .import("d.proto", "package c; message C {} message New {}")
        .unwrap();
    assert!(project.code("c").contains("New") && !project.code("c").contains("Old"));
    assert_eq!(
        file(&project.descriptors("a"), "a.proto")
            .proto()
            .dependency,
        ["d.proto"]
    );
    let error = project
        .import("d.proto", "package c; message New {}")
        .unwrap_err();
    assert!(
        error.contains("c.C") && error.contains("--replace"),
        "{error}"
    );
}

#[test]
fn a_service_is_removed_only_on_request() {
    let project = Project::new();
    project
        .import("a.proto", "message M {} service One {}")
        .unwrap();
    let error = project
        .import("a.proto", "message M {} service Two {}")
        .unwrap_err();
    assert!(error.contains("service One"), "{error}");
    assert!(project.code("_").contains("trait One"));
    let builder = project.builder().keep_existing(false);
    builder.compile(["a.proto"], [&project.0]).unwrap();
    assert!(!project.code("_").contains("trait One"));
}

#[test]
fn a_type_does_not_replace_a_service_of_the_same_name() {
    let project = Project::new();
    project.import("a.proto", "service One {}").unwrap();
    for source in ["message One {}", "enum One { X = 0; }"] {
        let error = project.import("b.proto", source).unwrap_err();
        assert!(error.contains("service One"), "{error}");
    }
}

#[test]
fn another_file_does_not_change_an_earlier_type() {
    let project = Project::new();
    project
        .import("a.proto", "message M { optional string id = 1; }")
        .unwrap();
    let error = project
        .import("b.proto", "message M { optional int64 n = 1; }")
        .unwrap_err();
    assert!(error.contains("other types"), "{error}");
}

#[test]
fn deleted_packages_stay_deleted_and_damage_is_reported() {
    let project = Project::new();
    project.import("a.proto", service("a", "A")).unwrap();
    fs::remove_file(project.0.join("a.rs")).unwrap();
    project.import("b.proto", service("b", "B")).unwrap();
    assert!(!project.code("mod").contains("a.rs"));
    project.write("b.descriptors", "damaged");
    let error = project.import("a.proto", service("a", "A")).unwrap_err();
    assert!(error.contains("b.descriptors"), "{error}");
}

#[test]
fn packages_without_descriptors_lose_no_type() {
    let project = Project::new();
    project
        .import("c.proto", "package c; message C {}")
        .unwrap();
    project
        .import("d.proto", "package c; message D {}")
        .unwrap();
    project
        .import("a.proto", "import 'c.proto'; service A {}")
        .unwrap();
    fs::remove_file(project.0.join("c.descriptors")).unwrap();
    project.import("b.proto", service("b", "B")).unwrap();
    assert!(project.code("c").contains("struct D") && project.code("mod").contains("c.rs"));
    let error = project
        .import("e.proto", "package c; message E {}")
        .unwrap_err();
    assert!(error.contains("lose the type D"), "{error}");
}
