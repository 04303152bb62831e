//! Architecture rules that the compiler does not check.
//!
//! - Modules import only from lower floors, as listed in ARCHITECTURE.md.
//! - Files do not import each other in a cycle, and do not import what the `mod.rs` of their own folder defines.
//! - The pages name all modules and examples, and their links lead to existing files.
//!
//! Sources are read as tokens. Comments, strings and tests (`#[cfg(test)]`) are ignored.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

#[test]
fn imports_of_rpc_point_down() {
    check_floors("rpc");
}

#[test]
fn the_tests_have_the_folders_of_rpc() {
    let folders = floors("rpc");
    for entry in fs::read_dir(root().join("tests/framework")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        assert!(
            !path.is_dir() || folders.contains_key(&*name),
            "tests/framework/{name} is not named like a folder of rpc/src"
        );
    }
}

#[test]
fn the_architecture_names_existing_files_of_rpc() {
    let page = read("ARCHITECTURE.md");
    let folders = floors("rpc");
    let paths = page.split('`').skip(1).step_by(2).filter(|text| {
        text.split_once('/')
            .is_some_and(|(first, rest)| folders.contains_key(first) && !rest.is_empty())
    });
    let missing = Vec::from_iter(paths.filter(|path| !root().join("rpc/src").join(path).exists()));
    assert!(missing.is_empty(), "not in rpc/src: {missing:?}");
}

#[test]
fn imports_of_rpc_macros_point_down() {
    check_floors("rpc-macros");
}

#[test]
fn imports_of_rpc_schema_point_down() {
    check_floors("rpc-schema");
}

#[test]
fn imports_of_raft_transport_point_down() {
    check_floors("raft-transport");
}

#[test]
fn imports_of_the_node_point_down() {
    check_floors("node");
}

#[test]
fn services_have_no_circular_imports() {
    check_package("services");
}

#[test]
fn programs_have_no_circular_imports() {
    check_package("cli");
    check_package("examples/raft-cluster");
}

#[test]
fn the_pages_name_every_example_and_no_other() {
    // Each example is declared in the lowest package that has its dependencies.
    let manifests: Vec<String> = members()
        .iter()
        .map(|member| read(&format!("{member}/Cargo.toml")))
        .collect();
    let examples: BTreeSet<&str> = manifests
        .iter()
        .flat_map(|manifest| manifest.split("[[example]]").skip(1))
        .filter_map(|section| section.split('"').nth(1))
        .collect();
    let mut wrong = String::new();
    let page = "examples/README.md";
    let text = read(page);
    let named: BTreeSet<&str> = text
        .split("--example ")
        .skip(1)
        .filter_map(|rest| {
            rest.split(|c: char| !c.is_alphanumeric() && c != '_')
                .next()
        })
        .filter(|name| !name.is_empty() && *name != "NAME")
        .collect();
    for missing in examples.difference(&named) {
        let _ = writeln!(wrong, "{page} does not say `cargo run --example {missing}`");
    }
    for unknown in named.difference(&examples) {
        let _ = writeln!(
            wrong,
            "{page} says `cargo run --example {unknown}`, but no Cargo.toml has an [[example]] of that name"
        );
    }
    for name in &examples {
        if !root().join(format!("examples/{name}.rs")).is_file() {
            let _ = writeln!(wrong, "examples/{name}.rs does not exist");
        }
    }
    assert!(!examples.is_empty(), "no Cargo.toml has an [[example]]");
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn the_links_of_the_pages_lead_to_existing_files() {
    let mut wrong = String::new();
    let pages = pages();
    assert!(pages.len() > 5, "only these pages were found: {pages:?}");
    for page in &pages {
        let folder = root().join(page);
        let folder = folder.parent().expect("a page is in a folder");
        for link in read(page).split("](").skip(1) {
            let link = link.split([')', '#']).next().unwrap_or_default();
            if !link.is_empty() && !link.contains("://") && !folder.join(link).exists() {
                let _ = writeln!(wrong, "{page} links to {link}, which does not exist");
            }
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn all_forms_of_imports_are_found() {
    let check = |source: &str, expected: &[&str]| {
        let found: Vec<String> = imports(source, "blixard_rpc")
            .into_iter()
            .map(|it| it.path.join("::"))
            .collect();
        assert_eq!(found, expected, "{source}");
    };
    check("use crate::status::Status;", &["crate::status::Status"]);
    check(
        "use crate::{a::{b, c as d}, e::*, f};",
        &["crate::a::b", "crate::a::c", "crate::e::*", "crate::f"],
    );
    check(
        "fn f() -> super::Body { crate::g::h() }",
        &["super::Body", "crate::g::h"],
    );
    check("use super::super::x;", &["super::super::x"]);
    check(
        "vec![::blixard_rpc::y::Z]; blixard_rpc::W",
        &["crate::y::Z", "crate::W"],
    );
    check(
        "// crate::no\nconst A: &str = \"crate::no\"; /// crate::no\nfn b() {}",
        &[],
    );
    check(
        "#[cfg(test)] mod tests { use crate::no::No; } use crate::yes;",
        &["crate::yes"],
    );
    check(
        "#[cfg(test)] use crate::no; use crate::yes;",
        &["crate::yes"],
    );
    check(
        "macro_rules! m { () => { $crate::n::M } }",
        &["crate::n::M"],
    );
}

/// Checks the imports of a package against its table of floors in ARCHITECTURE.md.
fn check_floors(name: &str) {
    let floors = floors(name);
    let package = Package::read(name);
    let mut errors = String::new();

    let modules: BTreeSet<&String> = package.files.iter().map(File::module).collect();
    for module in &modules {
        if !floors.contains_key(*module) {
            let _ = writeln!(
                errors,
                "{name}/src/{module} has no floor: add it to the table of {name} in ARCHITECTURE.md"
            );
        }
    }
    for module in floors.keys().filter(|module| !modules.contains(module)) {
        let _ = writeln!(
            errors,
            "ARCHITECTURE.md gives {module} of {name} a floor, but it does not exist: remove the row, or write it as planned below the table"
        );
    }

    let edges = package.edges(&mut errors);
    for edge in &edges {
        let (from, to) = (&edge.from[0], &edge.to[0]);
        if from != to
            && let (Some(above), Some(below)) = (floors.get(from), floors.get(to))
            && below >= above
        {
            let _ = writeln!(
                errors,
                "{}: `{}`: {from} is on floor {above} and {to} on floor {below}; imports point down only",
                edge.location, edge.import
            );
        }
    }
    // The floors rule out cycles between the modules at the top.
    check_cycles(
        name,
        edges.iter().filter(|edge| edge.from[0] == edge.to[0]),
        &mut errors,
    );
    assert!(errors.is_empty(), "\n{errors}");
}

/// Checks a package without a table of floors for circular imports.
fn check_package(name: &str) {
    let mut errors = String::new();
    let edges = Package::read(name).edges(&mut errors);
    check_cycles(name, &edges, &mut errors);
    assert!(errors.is_empty(), "\n{errors}");
}

/// Reports circular imports between the files and folders of one folder.
fn check_cycles<'a>(package: &str, edges: impl IntoIterator<Item = &'a Edge>, errors: &mut String) {
    let mut siblings: BTreeMap<Vec<String>, BTreeSet<Vec<String>>> = BTreeMap::new();
    for Edge { from, to, .. } in edges {
        let shared = from.iter().zip(to).take_while(|(a, b)| a == b).count();
        // Otherwise one of the two contains the other.
        if shared < from.len() && shared < to.len() {
            siblings
                .entry(from[..=shared].to_vec())
                .or_default()
                .insert(to[..=shared].to_vec());
        }
    }
    for cycle in cycles(&siblings) {
        let _ = writeln!(errors, "{package}: circular imports: {cycle}");
    }
}

/// Sources of one package.
struct Package {
    name: String,
    crate_name: String,
    files: Vec<File>,
    exports: Exports,
}

/// Import of one module by another.
struct Edge {
    from: Vec<String>,
    to: Vec<String>,
    /// File and line of the import.
    location: String,
    /// Path as it is written.
    import: String,
}

impl Package {
    fn read(name: &str) -> Self {
        let manifest = read(&format!("{name}/Cargo.toml"));
        let crate_name = manifest.split('"').nth(1).expect("a package has a name");
        let files = rust_files(&root().join(name).join("src"));
        assert!(!files.is_empty(), "{name}/src has no sources");
        Self {
            name: name.to_owned(),
            crate_name: crate_name.replace('-', "_"),
            exports: exports(&files),
            files,
        }
    }

    /// Returns all imports within the package. Reports files that import items that are defined in the `mod.rs` of their own folder.
    fn edges(&self, errors: &mut String) -> Vec<Edge> {
        let mut edges = Vec::new();
        for file in &self.files {
            for import in imports(&file.text, &self.crate_name) {
                let location = format!("{}/src/{}:{}", self.name, file.name, import.line);
                let path = import.path.join("::");
                match resolve(&file.place, &import.path, &self.exports) {
                    Target::Module(to) => edges.push(Edge {
                        from: file.place.clone(),
                        to,
                        location,
                        import: path,
                    }),
                    Target::Entry(entry) => {
                        let _ = writeln!(
                            errors,
                            "{location}: `{path}` is defined in {entry}, which files below it do not import from: import the item from its own file"
                        );
                    }
                    Target::External => {}
                }
            }
        }
        edges
    }
}

/// One source file.
pub(crate) struct File {
    /// Path below `src`.
    name: String,
    /// Path of the module: `[call, body]` for `call/body.rs`, `[call]` for `call/mod.rs`, and `[lib]` for `lib.rs`.
    place: Vec<String>,
    /// Whether the file is the entry of a folder: `mod.rs`, `lib.rs` or `main.rs`.
    is_entry: bool,
    pub(crate) text: String,
}

impl File {
    /// Returns the module at the top of the package that contains this file.
    fn module(&self) -> &String {
        &self.place[0]
    }

    /// Returns the path that names in this entry are relative to. For `lib.rs` and `main.rs` this is the root of the crate.
    fn inside(&self) -> Vec<String> {
        if self.place == ["lib"] || self.place == ["main"] {
            Vec::new()
        } else {
            self.place.clone()
        }
    }
}

/// Path in a source file. The first part is `crate` or `super`.
struct Import {
    path: Vec<String>,
    line: usize,
}

/// Result of resolving the path of an import.
enum Target {
    /// An item in the module at this place.
    Module(Vec<String>),
    /// An item that is defined in the entry of a folder, imported from inside the folder.
    Entry(String),
    /// An item of another crate, or one that the root of this crate defines.
    External,
}

/// Reads the floors of a package: the rows `| floor | modules | .. |` below its heading in ARCHITECTURE.md.
fn floors(package: &str) -> BTreeMap<String, u32> {
    /// Floor of the root of the crate, above all others.
    const ROOF: u32 = 100;
    let page = read("ARCHITECTURE.md");
    let heading = match package {
        "rpc" => "## Twelve folders\n".to_owned(),
        _ => format!("### Floors of {package}\n"),
    };
    let (_, section) = page
        .split_once(&heading)
        .unwrap_or_else(|| panic!("ARCHITECTURE.md has no heading `{}`", heading.trim()));
    let section = section.split("\n#").next().unwrap_or_default();
    let mut floors = BTreeMap::new();
    for row in section.lines().filter(|line| line.starts_with('|')) {
        let mut cells = row.split('|').skip(1).map(str::trim);
        let (Some(floor), Some(modules)) = (cells.next(), cells.next()) else {
            continue;
        };
        let floor = match floor {
            "roof" => ROOF,
            floor => match floor.parse() {
                Ok(floor) => floor,
                Err(_) => continue,
            },
        };
        for module in modules.split('`').skip(1).step_by(2) {
            let module = module.trim_end_matches('/').trim_end_matches(".rs");
            let before = floors.insert(module.to_owned(), floor);
            assert!(
                before.is_none(),
                "ARCHITECTURE.md gives {module} two floors"
            );
        }
    }
    assert!(
        !floors.is_empty(),
        "ARCHITECTURE.md has no table below `{}`",
        heading.trim()
    );
    floors
}

/// Names in the entries of folders: maps (folder, name) to the place that the name comes from, or to `None` for another crate.
type Exports = BTreeMap<(Vec<String>, String), Option<Vec<String>>>;

fn exports(files: &[File]) -> Exports {
    let places: BTreeSet<&[String]> = files.iter().map(|file| file.place.as_slice()).collect();
    let mut exports = Exports::new();
    for file in files.iter().filter(|file| file.is_entry) {
        let folder = file.inside();
        for place in &places {
            if place.len() == folder.len() + 1 && place.starts_with(&folder) {
                exports.insert(
                    (folder.clone(), place[folder.len()].clone()),
                    Some(place.to_vec()),
                );
            }
        }
        for path in reexports(&file.text) {
            let name = path.last().expect("a path has parts").clone();
            let path: Vec<String> = path
                .into_iter()
                .skip_while(|part| part == "crate" || part == "self")
                .collect();
            let child: Vec<String> = folder
                .iter()
                .cloned()
                .chain(path.first().cloned())
                .collect();
            let from_root = path[..1].to_vec();
            let place = [child, from_root]
                .into_iter()
                .find(|place| places.contains(place.as_slice()));
            exports.insert((folder.clone(), name), place);
        }
    }
    exports
}

/// Resolves a path in the module at `place`.
fn resolve(place: &[String], path: &[String], exports: &Exports) -> Target {
    let mut at: Vec<String> = if path[0] == "crate" {
        Vec::new()
    } else {
        place.to_vec()
    };
    for (index, part) in path.iter().enumerate() {
        match part.as_str() {
            "crate" => {}
            "super" => {
                at.pop();
            }
            "self" | "*" => break,
            name => match exports.get(&(at.clone(), name.to_owned())) {
                Some(Some(to)) => {
                    let deeper = to.len() > at.len() && to.last().is_some_and(|last| last == name);
                    at.clone_from(to);
                    if !deeper {
                        break;
                    }
                }
                Some(None) => return Target::External,
                // Neither a module nor re-exported: an item of the current module.
                None if index > 0 => break,
                None => return Target::External,
            },
        }
    }
    if at.is_empty() {
        // A module that is written out in `lib.rs` would hide the floor of its items.
        let is_through_module = path.len() > 2 && path[1].starts_with(char::is_lowercase);
        return if is_through_module && place != ["lib"] {
            Target::Entry("lib.rs".to_owned())
        } else {
            Target::External
        };
    }
    if place.len() > at.len() && place.starts_with(&at) {
        return Target::Entry(format!("{}/mod.rs", at.join("/")));
    }
    Target::Module(at)
}

/// Returns the cycles in a graph, each of them once.
fn cycles(edges: &BTreeMap<Vec<String>, BTreeSet<Vec<String>>>) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for start in edges.keys() {
        let mut open = vec![vec![start]];
        let mut seen = BTreeSet::new();
        while let Some(path) = open.pop() {
            let last = path[path.len() - 1];
            for next in edges.get(last).into_iter().flatten() {
                if next == start {
                    let mut names: Vec<String> = path.iter().map(|place| place.join("/")).collect();
                    // Every cycle begins with its first name in alphabetical order, so that it is reported once.
                    let first = names.iter().min().cloned();
                    let position = names.iter().position(|name| Some(name) == first.as_ref());
                    names.rotate_left(position.unwrap_or(0));
                    found.insert(names.join(" -> "));
                } else if seen.insert(next) {
                    open.push(path.iter().copied().chain([next]).collect());
                }
            }
        }
    }
    found
}

/// Returns all paths that begin with `crate`, `super` or the name of this crate, except in tests.
fn imports(source: &str, crate_name: &str) -> Vec<Import> {
    let mut found = Vec::new();
    walk(tokens(source), &mut |trees, at| {
        let TokenTree::Ident(ident) = &trees[at] else {
            return at + 1;
        };
        let follows_path = at >= 2 && is_path_separator(&trees[at - 2..at]);
        let own_name = ident == crate_name && (!follows_path || begins_globally(trees, at));
        if !(own_name || !follows_path && (ident == "crate" || ident == "super")) {
            return at + 1;
        }
        let first = if own_name {
            "crate".into()
        } else {
            ident.to_string()
        };
        let line = ident.span().start().line;
        let (paths, next) = path(trees, at + 1, vec![first]);
        found.extend(
            paths
                .into_iter()
                .filter(|path| path.len() > 1)
                .map(|path| Import { path, line }),
        );
        next
    });
    found
}

/// Returns the paths of all `pub use` items.
fn reexports(source: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    walk(tokens(source), &mut |trees, at| {
        if !matches!(&trees[at], TokenTree::Ident(ident) if ident == "use") {
            return at + 1;
        }
        let Some(TokenTree::Ident(first)) = trees.get(at + 1) else {
            return at + 1;
        };
        let public = trees[..at]
            .iter()
            .rev()
            .take(2)
            .any(|tree| matches!(tree, TokenTree::Ident(ident) if ident == "pub"));
        let (paths, next) = path(trees, at + 2, vec![first.to_string()]);
        if public {
            found.extend(paths);
        }
        next
    });
    found
}

/// Visits the tokens of every group from the outside to the inside, except items with `#[cfg(test)]`.
///
/// `visit` receives the tokens of a group and a position, and returns the position at which to continue.
fn walk(stream: TokenStream, visit: &mut impl FnMut(&[TokenTree], usize) -> usize) {
    let trees: Vec<TokenTree> = stream.into_iter().collect();
    let mut at = 0;
    let mut done = 0;
    while at < trees.len() {
        if is_cfg_test(&trees[at..]) {
            at += 2;
            while at < trees.len() && !ends_item(&trees[at]) {
                at += 1;
            }
            at += 1;
            done = at;
            continue;
        }
        at = visit(&trees, at).max(at + 1);
        // A visit that consumed several tokens, such as `use a::{b}`, has handled the groups among them.
        for tree in &trees[done..at.min(trees.len())] {
            if let TokenTree::Group(group) = tree
                && at - done <= 1
            {
                walk(group.stream(), visit);
            }
        }
        done = at;
    }
}

/// Returns all paths that begin with `prefix` and continue at `at`, and the position after them.
fn path(trees: &[TokenTree], mut at: usize, mut prefix: Vec<String>) -> (Vec<Vec<String>>, usize) {
    while trees.get(at..at + 2).is_some_and(is_path_separator) {
        match trees.get(at + 2) {
            Some(TokenTree::Ident(ident)) => {
                prefix.push(ident.to_string());
                at += 3;
            }
            Some(TokenTree::Punct(star)) if star.as_char() == '*' => {
                prefix.push("*".into());
                at += 3;
            }
            Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::Brace => {
                let inner: Vec<TokenTree> = group.stream().into_iter().collect();
                let paths = inner
                    .split(|tree| matches!(tree, TokenTree::Punct(comma) if comma.as_char() == ','))
                    .filter_map(|part| {
                        let name = match part.first()? {
                            TokenTree::Ident(ident) => ident.to_string(),
                            TokenTree::Punct(star) => star.to_string(),
                            _ => return None,
                        };
                        let prefix = prefix.iter().cloned().chain([name]).collect();
                        Some(path(part, 1, prefix).0)
                    })
                    .flatten()
                    .collect();
                return (paths, at + 3);
            }
            // A macro completes the path where it is called.
            Some(TokenTree::Punct(dollar)) if dollar.as_char() == '$' => return (Vec::new(), at),
            // A turbofish ends the path.
            _ => break,
        }
    }
    (vec![prefix], at)
}

fn is_path_separator(trees: &[TokenTree]) -> bool {
    trees.len() == 2
        && trees
            .iter()
            .all(|tree| matches!(tree, TokenTree::Punct(punct) if punct.as_char() == ':'))
}

/// Returns whether the `::` before `at` begins a path, as in `::blixard_rpc`.
fn begins_globally(trees: &[TokenTree], at: usize) -> bool {
    !matches!(trees.get(at.wrapping_sub(3)), Some(TokenTree::Ident(_)))
}

fn is_cfg_test(trees: &[TokenTree]) -> bool {
    matches!(trees, [TokenTree::Punct(hash), TokenTree::Group(group), ..]
        if hash.as_char() == '#' && group.stream().to_string().replace(' ', "") == "cfg(test)")
}

fn ends_item(tree: &TokenTree) -> bool {
    match tree {
        TokenTree::Punct(punct) => punct.as_char() == ';',
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        _ => false,
    }
}

fn tokens(source: &str) -> TokenStream {
    source
        .parse()
        .unwrap_or_else(|error| panic!("not Rust: {error}\n{source}"))
}

/// Reads all source files below `source`, except tests.
pub(crate) fn rust_files(source: &Path) -> Vec<File> {
    let mut files = Vec::new();
    let mut open = vec![source.to_owned()];
    while let Some(folder) = open.pop() {
        let entries = fs::read_dir(&folder)
            .unwrap_or_else(|error| panic!("{} cannot be read: {error}", folder.display()));
        for entry in entries {
            let path = entry.expect("a folder can be listed to its end").path();
            if path.is_dir() {
                if !is_test(&path) {
                    open.push(path);
                }
            } else if path.extension().is_some_and(|extension| extension == "rs") && !is_test(&path)
            {
                let below = path
                    .strip_prefix(source)
                    .expect("the file was found below `source`");
                let name = below.to_string_lossy().replace('\\', "/");
                let mut place: Vec<String> = name
                    .trim_end_matches(".rs")
                    .split('/')
                    .map(str::to_owned)
                    .collect();
                let is_entry = matches!(
                    place.last().map(String::as_str),
                    Some("mod" | "lib" | "main")
                );
                if place.len() > 1 && is_entry {
                    place.pop();
                }
                let text = read_path(&path);
                files.push(File {
                    name,
                    place,
                    is_entry,
                    text,
                });
            }
        }
    }
    files.sort_by(|a, b| a.name.cmp(&b.name));
    files
}

/// Returns whether a file or folder contains tests or their fixtures, to which the rules do not apply.
fn is_test(path: &Path) -> bool {
    path.file_stem()
        .is_some_and(|name| name == "tests" || name == "fixture" || name == "snapshots")
}

/// Returns the Markdown pages for users and developers.
fn pages() -> Vec<String> {
    let mut pages = Vec::new();
    for folder in ["", "docs/", "examples/", "node/", "benches/peers/"] {
        let entries = fs::read_dir(root().join(folder)).expect("the folder exists");
        for entry in entries {
            let name = entry.expect("the folder can be read").file_name();
            let name = name.to_string_lossy();
            if name.ends_with(".md") {
                pages.push(format!("{folder}{name}"));
            }
        }
    }
    pages.sort();
    pages
}

/// Returns the folders of all packages in the workspace.
fn members() -> Vec<String> {
    let manifest = read("Cargo.toml");
    let list = manifest.split_once("members = [").map(|(_, rest)| rest);
    let list = list.and_then(|rest| rest.split(']').next());
    list.expect("the workspace has members")
        .split('"')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the tests are in the workspace")
        .to_owned()
}

fn read(name: &str) -> String {
    read_path(&root().join(name))
}

fn read_path(path: &Path) -> String {
    fs::read_to_string(path)
        .unwrap_or_else(|error| panic!("{} cannot be read: {error}", path.display()))
}
