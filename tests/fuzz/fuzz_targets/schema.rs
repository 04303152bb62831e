//! Reads a schema, and generates its code. The first byte selects a `.proto` file, a file
//! descriptor as a server sends it through reflection, two imports, or a damaged earlier import.

#![no_main]

mod support;

use std::{fs, panic, path::PathBuf};

use blixard_rpc::transcode::{Transcoder, decode_file, prost_reflect::DescriptorPool};
use blixard_rpc_build::{Builder, Error, SchemaFile, Sources};
use prost::{Message as _, encoding};

libfuzzer_sys::fuzz_target!(
    // The builder turns panics of prost into errors. Without the hook, only uncaught panics abort.
    init: drop(panic::take_hook()),
    |data: &[u8]| check(data)
);

fn check(data: &[u8]) {
    let [kind, input @ ..] = data else { return };
    let _ = [source, descriptor, two_imports, damaged_import][usize::from(kind % 4)](input);
    let _ = fs::remove_dir_all(support::folder().join("out"));
}

fn source(data: &[u8]) -> Result<(), Error> {
    import(&parse([data])?, false).map(drop)
}

fn descriptor(data: &[u8]) -> Result<(), Error> {
    transcode(data);
    let file = SchemaFile::decode(data)?;
    assert_eq!(file.rename(|_| {}).unwrap().proto().name, file.proto().name);
    import(&[file], false).map(drop)
}

/// Imports two pairs of files, all separated by `|`, into one folder. No service may be lost.
fn two_imports(data: &[u8]) -> Result<(), Error> {
    let mut texts = data.split(|it| *it == b'|');
    let (first, second) = (parse(texts.by_ref().take(2))?, parse(texts)?);
    import(&first, true)?;
    let mut merged = Vec::new();
    for path in import(&second, true)? {
        if path.extension().is_some_and(|it| it == "descriptors") {
            merged.extend(SchemaFile::decode_set(&fs::read(path).unwrap()).unwrap());
        }
    }
    for service in services(&first).chain(services(&second)) {
        assert!(services(&merged).any(|it| it == service), "{service:?}");
    }
    Ok(())
}

/// Repeats an import after replacing the generated file that the first byte selects.
fn damaged_import(data: &[u8]) -> Result<(), Error> {
    let [file, content @ ..] = data else {
        return Ok(());
    };
    let files = parse([&b"package p; message A {}"[..]]).unwrap();
    import(&files, true).unwrap();
    let names = ["out/mod.rs", "out/p.rs", "out/p.descriptors"];
    support::file(names[usize::from(file % 3)], content);
    import(&files, true).map(drop)
}

/// Parses up to two texts, as the files `a.proto` and `b.proto`.
fn parse<'a>(texts: impl IntoIterator<Item = &'a [u8]>) -> Result<Vec<SchemaFile>, Error> {
    let named = ["a.proto", "b.proto"].into_iter().zip(texts);
    let paths = Vec::from_iter(named.map(|(name, text)| support::file(name, text)));
    let files = Sources(vec![support::folder().into()]).parse(&paths);
    // A later input must not import these files.
    paths.iter().try_for_each(fs::remove_file).unwrap();
    Ok(files?)
}

fn import(files: &[SchemaFile], keeps_existing: bool) -> Result<Vec<PathBuf>, Error> {
    let mut set = Vec::new();
    for file in files {
        encoding::bytes::encode(1, &file.clone().into_encoded(), &mut set);
    }
    Builder::new()
        .out_dir(support::folder().join("out"))
        .keep_existing(keeps_existing)
        .compile_descriptors(&set)
}

/// Returns the package and the name of each service.
fn services(files: &[SchemaFile]) -> impl Iterator<Item = (&str, &str)> {
    let files = files.iter().map(SchemaFile::proto);
    files.flat_map(|file| file.service.iter().map(|it| (file.package(), it.name())))
}

fn transcode(descriptor: &[u8]) {
    let Ok(file) = decode_file(descriptor) else {
        return;
    };
    let lowered = file.encode_to_vec();
    assert_eq!(decode_file(&lowered).unwrap().encode_to_vec(), lowered);
    let mut pool = DescriptorPool::new();
    if pool.add_file_descriptor_proto(file).is_err() {
        return;
    }
    for message in pool.all_messages() {
        let transcoder = Transcoder::new(message).emit_defaults(true);
        // No field, a number, a group, and an empty value with a length.
        for encoded in [&b""[..], b"\x08\x01", b"\x13\x14", b"\x1a\x00"] {
            if let Ok(json) = transcoder.to_json(encoded.into()) {
                let _ = transcoder.to_protobuf(json.as_bytes());
            }
        }
    }
}
