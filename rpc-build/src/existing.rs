//! [`Existing`]: reads an earlier import back from its generated files.

use std::{
    collections::{HashMap, HashSet},
    fs,
    io::ErrorKind,
    path::Path,
};

use prost_build::Module;
use syn::{FnArg, Item, ItemTrait, Pat, TraitItem};

use crate::{attributes::Settings, error::Error, file::SchemaFile, output, traits::Style};

/// The packages that the `mod.rs` of a folder includes.
#[derive(Default)]
pub(crate) struct Existing {
    pub(crate) modules: Vec<Module>,
    pub(crate) files: Vec<SchemaFile>,
    /// Styles of the traits, by package and service.
    pub(crate) styles: HashMap<(String, String), Style>,
    /// Types of the packages without descriptors. Earlier releases wrote them only for services.
    undescribed: HashMap<Module, Vec<String>>,
}

impl Existing {
    pub(crate) fn read(folder: &Path) -> Result<Self, Error> {
        let mut this = Self::default();
        let modules = load(&folder.join("mod.rs"), |tree| {
            Ok(output::included(&String::from_utf8_lossy(tree)))
        })?;
        for module in modules.unwrap_or_default() {
            let path = folder.join(output::source_name(&module));
            let source = load(&path, |code| {
                syn::parse_file(&String::from_utf8_lossy(code)).map_err(|it| Error(it.to_string()))
            })?;
            let Some(source) = source else { continue };
            this.styles
                .extend(source.items.iter().filter_map(|item| match item {
                    Item::Trait(declared) => style(declared),
                    _ => None,
                }));
            let path = folder.join(output::descriptors_name(&module));
            match load(&path, SchemaFile::decode_set)? {
                Some(files) => this.files.extend(files),
                None => drop(this.undescribed.insert(module.clone(), types(&source))),
            }
            this.modules.push(module);
        }
        let mut names = HashSet::new();
        this.files.retain(|it| names.insert(it.name().to_owned()));
        Ok(this)
    }

    /// Returns a type of a package without descriptors that its new `code` lacks.
    pub(crate) fn lost_type(&self, module: &Module, code: &str) -> Option<&String> {
        let old = self.undescribed.get(module)?;
        let new = types(&syn::parse_file(code).ok()?);
        old.iter().find(|it| !new.contains(it))
    }
}

/// Parses a file if it exists.
fn load<T>(path: &Path, parse: fn(&[u8]) -> Result<T, Error>) -> Result<Option<T>, Error> {
    let parsed = match fs::read(path) {
        Ok(bytes) => parse(&bytes),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => Err(Error(error.to_string())),
    };
    parsed
        .map(Some)
        .map_err(|why| conflict(&format!("cannot read {}: {why}", path.display())))
}

/// Returns the error for an earlier import that cannot be kept.
pub(crate) fn conflict(why: &str) -> Error {
    Error(format!(
        "{why}; choose another folder, or discard its earlier imports with --replace"
    ))
}

fn style(declared: &ItemTrait) -> Option<((String, String), Style)> {
    let settings = Settings::of(&declared.attrs, "iroh_service");
    let TraitItem::Fn(method) = declared.items.first()? else {
        return None;
    };
    let style = Style {
        has_context: method.sig.inputs.iter().any(|argument| {
            matches!(argument, FnArg::Typed(it) if matches!(&*it.pat, Pat::Ident(it) if it.ident == "cx"))
        }),
        has_bodies: method.default.is_some(),
    };
    let package = settings.text("package").unwrap_or_default();
    Some(((package, settings.text("name")?), style))
}

fn types(source: &syn::File) -> Vec<String> {
    let names = source.items.iter().filter_map(|item| match item {
        Item::Struct(it) => Some(it.ident.to_string()),
        Item::Enum(it) => Some(it.ident.to_string()),
        _ => None,
    });
    names.collect()
}
