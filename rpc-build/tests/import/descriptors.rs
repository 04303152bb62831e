//! The embedded descriptors equal those of protoc.

use prost::Message as _;
use prost_types::FileDescriptorSet;
use protox::prost_reflect::{DescriptorPool, DynamicMessage};

use crate::{PROTOC, Project, file};

#[test]
fn the_files_of_a_set_keep_their_bytes() {
    let project = Project::new();
    project.builder().compile_descriptors(PROTOC).unwrap();
    let later = "import 'google/protobuf/descriptor.proto'; message Later {}";
    project.import("later.proto", later).unwrap();
    for (package, name) in [
        ("options", "options.proto"),
        ("sample", "defaults.proto"),
        ("sample", "inherited.proto"),
        ("sample", "owner.proto"),
        ("sample", "google/protobuf/descriptor.proto"),
    ] {
        let ours = file(&project.descriptors(package), name).into_encoded();
        assert!(PROTOC.windows(ours.len()).any(|it| it == ours), "{name}");
        assert_eq!(ours, file(PROTOC, name).into_encoded());
    }
}

#[test]
fn sources_keep_the_options_of_all_kinds_of_declarations() {
    let project = Project::new();
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/import/proto");
    project
        .builder()
        .compile(["options.proto"], [folder])
        .unwrap();
    let ours = project.descriptors("options");
    let pool = DescriptorPool::decode(&*ours).unwrap();
    let [ours, theirs] = [&*ours, PROTOC].map(|set| {
        let declared = pool.get_message_by_name("google.protobuf.FileDescriptorProto");
        let encoded = file(set, "options.proto").into_encoded();
        let mut file = DynamicMessage::decode(declared.unwrap(), &*encoded).unwrap();
        file.clear_field_by_name("source_code_info");
        file.to_string()
    });
    assert_eq!(ours, theirs);
}

#[test]
fn editions_that_cannot_be_read_name_the_remedy() {
    let project = Project::new();
    let error = project
        .import("a.proto", "// New.\nedition = '2024';")
        .unwrap_err();
    let end = format!("-o schema.binpb -I {:?} \"a.proto\"`", project.0);
    assert!(
        error.contains("`protoc ") && error.contains(&end),
        "{error}"
    );
    let decoded = FileDescriptorSet::decode(PROTOC).unwrap();
    let error = project.builder().compile_set(decoded).unwrap_err();
    assert!(error.to_string().contains("compile_descriptors"), "{error}");
    let future = b"\x0a\x10\x0a\x01a\x62\x08editions\x70\xff\x07";
    let error = project.builder().compile_descriptors(future).unwrap_err();
    assert!(error.to_string().contains("2023 to 2026"), "{error}");
}

#[test]
fn latin_1_is_text_in_comments_and_bytes_in_literals() {
    let project = Project::new();
    let source = b"package a;\n// l'\xe9t\xe9 \xc3\xa0\nmessage M {\n/* \"gr\xfcn */\n\
                   optional bytes b = 1 [default = '//\\'\xe9']; } // \x93";
    project.import("a.proto", source).unwrap();
    let code = project.code("a");
    for part in ["l'été à", "grün", r"\\xe9"] {
        assert!(code.contains(part), "{code}");
    }
    let error = project
        .import("b.proto", b"\nmessage Caf\xe9 {}")
        .unwrap_err();
    assert!(error.starts_with("b.proto:2:"), "{error}");

    // protoc copies the bytes of comments into its sets.
    let mut set = project.descriptors("a");
    let at = set.windows(2).position(|it| it == b"gr").unwrap();
    set[at] = 0xc7;
    project.builder().compile_descriptors(&set).unwrap();
    assert!(project.code("a").contains("Çrün"));
}

#[test]
fn unusual_sources_are_read_or_explained() {
    let project = Project::new();
    project
        .import("a.proto", "// One.\rmessage M {}\r")
        .unwrap();
    assert!(project.code("_").contains("struct M"));
    for (source, part) in [
        ("message\u{a0}M {}", "no-break space"),
        (
            "message M { extensions 9 [verification = UNVERIFIED]; }",
            "`N to N`",
        ),
    ] {
        let error = project.import("a.proto", source).unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}
