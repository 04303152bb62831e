//! [`Traits`]: writes a service as a trait. The macro `iroh_service` generates everything else.

use std::collections::{HashMap, HashSet};

use prost_build::{Method, Module, Service, ServiceGenerator};
use prost_types::{FileDescriptorProto, method_options::IdempotencyLevel};

use crate::output::descriptors_name;

/// Service generator for prost-build.
#[derive(Default)]
pub(crate) struct Traits {
    pub(crate) style: Style,
    /// Styles of the services of earlier imports, by package and service.
    pub(crate) kept_styles: HashMap<(String, String), Style>,
    pub(crate) others: Vec<Box<dyn ServiceGenerator>>,
    /// The [`folded`] names of the types in each module.
    names: HashMap<Module, HashSet<String>>,
}

impl Traits {
    pub(crate) fn reserve_names(&mut self, file: &FileDescriptorProto) {
        let messages = file.message_type.iter().map(|it| it.name());
        let types = messages.chain(file.enum_type.iter().map(|it| it.name()));
        self.used(file.package()).extend(types.map(folded));
    }

    /// Returns the names in the module of a package. `a.B` and `a.b` share a module.
    fn used(&mut self, package: &str) -> &mut HashSet<String> {
        let module = Module::from_protobuf_package_name(package);
        self.names.entry(module).or_default()
    }

    /// Returns a name that is free together with the names that the macro derives from it.
    fn trait_name(&mut self, service: &Service) -> String {
        let used = self.used(&service.package);
        let mut name = service.name.clone();
        loop {
            let needed = ["", "client", "server", "service"].map(|end| folded(&name) + end);
            if needed.iter().all(|it| !used.contains(it)) {
                used.extend(needed);
                return name;
            }
            name += "Rpc";
        }
    }

    /// Replaces a type with an alias if the macro would take it for a type of the framework.
    fn alias(&mut self, package: &str, path: &mut String, out: &mut String) {
        let Some(name @ ("Context" | "Streaming")) = path.rsplit("::").next() else {
            return;
        };
        let used = self.used(package);
        let mut aliases = (1..).map(|number| format!("{name}{number}"));
        let alias = aliases
            .find(|it| used.insert(folded(it)))
            .unwrap_or_default();
        *out += &format!("type {alias} = {path};\n");
        *path = alias;
    }
}

impl ServiceGenerator for Traits {
    fn generate(&mut self, service: Service, out: &mut String) {
        let mut methods = service.methods.clone();
        for method in &mut methods {
            self.alias(&service.package, &mut method.input_type, out);
            self.alias(&service.package, &mut method.output_type, out);
        }
        service.comments.append_with_indent(0, out);
        *out += "#[::blixard_rpc::iroh_service(";
        if !service.package.is_empty() {
            *out += &format!("package = {:?}, ", service.package);
        }
        *out += &format!(
            "name = {:?}, file_descriptor_set = {DESCRIPTORS})]\n",
            service.proto_name
        );
        if service.options.deprecated() {
            *out += "#[deprecated]\n";
        }
        *out += &format!("pub trait {} {{\n", self.trait_name(&service));
        let key = (service.package.clone(), service.proto_name.clone());
        let style = self.kept_styles.get(&key).unwrap_or(&self.style);
        let mut used = HashSet::from(CLIENT_METHODS.map(str::to_owned));
        for method in &methods {
            let mut name = method.name.clone();
            while !used.insert(name.clone()) {
                name.push('_');
            }
            style.method(method, &name, out);
        }
        *out += "}\n";
        for other in &mut self.others {
            other.generate(service.clone(), out);
        }
    }

    fn finalize(&mut self, out: &mut String) {
        self.others.iter_mut().for_each(|other| other.finalize(out));
    }

    fn finalize_package(&mut self, package: &str, out: &mut String) {
        let file = descriptors_name(&Module::from_protobuf_package_name(package));
        *out += &format!("const {DESCRIPTORS}: &[u8] = include_bytes!({file:?});\n");
        for other in &mut self.others {
            other.finalize_package(package, out);
        }
    }
}

/// The form of the methods of a trait.
#[derive(Clone, Copy, Default)]
pub(crate) struct Style {
    pub(crate) has_context: bool,
    pub(crate) has_bodies: bool,
}

impl Style {
    fn method(self, method: &Method, name: &str, out: &mut String) {
        // Full paths are needed, because schemas have messages with names such as `Result`.
        let carrier = |message: &str, streams: bool| match streams {
            true => format!("::blixard_rpc::Streaming<{message}>"),
            false => message.to_owned(),
        };
        let request = carrier(&method.input_type, method.client_streaming);
        let response = carrier(&method.output_type, method.server_streaming);
        let mut arguments = "&self".to_owned();
        if self.has_context {
            arguments += ", cx: &::blixard_rpc::Context";
        }
        if request != "()" {
            arguments += &format!(", request: {request}");
        }
        let idempotent = match method.options.idempotency_level() {
            IdempotencyLevel::IdempotencyUnknown => "",
            IdempotencyLevel::NoSideEffects => ", no_side_effects",
            IdempotencyLevel::Idempotent => ", idempotent",
        };
        method.comments.append_with_indent(1, out);
        *out += &format!("#[rpc(name = {:?}{idempotent})]\n", method.proto_name);
        if method.options.deprecated() {
            *out += "#[deprecated]\n";
        }
        let signature =
            format!("async fn {name}({arguments}) -> ::blixard_rpc::Result<{response}>");
        *out += &if self.has_bodies {
            let message = format!("the server does not implement {}", method.proto_name);
            format!(
                "#[allow(unused_variables)]\n{signature} {{ \
                 ::blixard_rpc::Result::Err(::blixard_rpc::Status::unimplemented({message:?})) }}\n"
            )
        } else {
            format!("{signature};\n")
        };
    }
}

/// Removes the differences between the spellings of a name in protobuf and in Rust.
fn folded(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}

/// Name of the constant with the schema. Many programs have a `FILE_DESCRIPTOR_SET` of their own.
const DESCRIPTORS: &str = "BLIXARD_DESCRIPTORS";

/// Methods of every client, which would hide a method of the service.
const CLIENT_METHODS: [&str; 6] = ["new", "with", "channel", "clone", "into", "try_into"];
