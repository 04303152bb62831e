//! [`Schema`]: finds services, methods and types by name. It asks the server only for the files that a command needs.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use blixard_rpc::SizeLimits;
use blixard_rpc::{
    Channel, Code, Layer as _, Status,
    internal::EncodedFiles,
    middleware::Deadline,
    reflection::ReflectionClient,
    transcode::{decode_file, flatten_imports},
};
use blixard_rpc_build::SchemaFile;
use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DescriptorPool, FileDescriptor, MethodDescriptor, ServiceDescriptor};
use prost_types::{FileDescriptorProto, FileDescriptorSet};

use super::{declaration::Declaration, files::SchemaArgs};
use crate::{
    error::{Error, Result},
    names,
    session::SessionArgs,
};

#[derive(Clone, Debug)]
pub(crate) struct Schema {
    pub(crate) pool: DescriptorPool,
    /// Whether requests may have fields that the schema lacks.
    pub(crate) ignores_unknown: bool,
    pub(crate) sizes: SizeLimits,
    /// The files as they were read, by name. The pool has lost their editions and custom options.
    originals: BTreeMap<String, Bytes>,
    /// Full names, in order.
    services: Vec<String>,
    reflection: Option<ReflectionClient>,
}

impl Schema {
    /// Runs a command that needs only the schema. Opens a session unless `args` has files.
    pub(crate) async fn inspect(
        args: &SchemaArgs,
        session: &SessionArgs,
        command: impl AsyncFnOnce(Self) -> Result<()>,
    ) -> Result<()> {
        if args.has_files() {
            let schema = Self::of_files(args)?;
            args.target.warn(session);
            return command(schema).await;
        }
        session
            .run(async move |session| {
                let schema = Self::of_server(session.connect().await?).await?;
                command(schema).await
            })
            .await
    }

    /// Reads the files in `args`. Without files, it connects and asks the server for its services.
    pub(crate) async fn open(
        args: &SchemaArgs,
        connect: impl Future<Output = Result<Channel>>,
    ) -> Result<Self> {
        if args.has_files() {
            return Self::of_files(args);
        }
        Self::of_server(connect.await?).await
    }

    pub(super) async fn of_server(channel: Channel) -> Result<Self> {
        let mut reflection = ReflectionClient::new(Channel::new(
            Deadline::default_of(REFLECTION_TIMEOUT).layer(channel),
        ));
        let mut services = reflection.services().await.map_err(explain)?;
        services.sort_unstable();
        services.dedup();
        Ok(Self {
            pool: DescriptorPool::global(),
            ignores_unknown: false,
            sizes: SizeLimits::new(),
            originals: BTreeMap::new(),
            services,
            reflection: Some(reflection),
        })
    }

    pub(crate) fn of_files(args: &SchemaArgs) -> Result<Self> {
        let mut schema = Self {
            pool: DescriptorPool::global(),
            ignores_unknown: false,
            sizes: SizeLimits::new(),
            originals: BTreeMap::new(),
            services: Vec::new(),
            reflection: None,
        };
        schema.add(args.read()?).map_err(|why| {
            Error::usage(format!(
                "the schema is invalid: {why}; does it include its imports?"
            ))
        })?;
        schema.services = schema
            .pool
            .services()
            .map(|service| service.full_name().to_owned())
            .collect();
        schema.services.sort_unstable();
        Ok(schema)
    }

    /// Returns the names of all services, each with its descriptor if the server describes it.
    pub(crate) async fn services(&mut self) -> Result<Vec<(String, Result<ServiceDescriptor>)>> {
        self.load_all().await?;
        let mut services = Vec::new();
        for name in self.services.clone() {
            if let Some(service) = self.pool.get_service_by_name(&name) {
                services.push((name, Ok(service)));
                continue;
            }
            match self.service(&name).await {
                Err(error)
                    if matches!(error.code, Some(Code::Unavailable | Code::DeadlineExceeded)) =>
                {
                    return Err(error);
                }
                service => services.push((name, service)),
            }
        }
        Ok(services)
    }

    /// Adds the files of all services at once, because each addition copies the pool. If they do not
    /// fit together, it adds none, and each service reports its own error later.
    async fn load_all(&mut self) -> Result<()> {
        let Some(reflection) = &mut self.reflection else {
            return Ok(());
        };
        let (mut files, mut declared) = (BTreeMap::new(), HashSet::new());
        for name in &self.services {
            if declared.contains(name) || self.pool.get_service_by_name(name).is_some() {
                continue;
            }
            let received = match reflection.encoded_files(name).await {
                Err(status)
                    if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) =>
                {
                    return Err(explain(status));
                }
                received => received.unwrap_or_default(),
            };
            for encoded in received {
                let Ok(file) = decode_file(&encoded) else {
                    return Ok(());
                };
                declared.extend(file.service.iter().map(|service| match file.package() {
                    "" => service.name().to_owned(),
                    package => format!("{package}.{}", service.name()),
                }));
                files.entry(file.name).or_insert(encoded);
            }
        }
        let _ = self.add(files.into_values().collect());
        Ok(())
    }

    pub(crate) async fn service(&mut self, typed: &str) -> Result<ServiceDescriptor> {
        let listed = names::find(typed, &self.services)?.map(str::to_owned);
        // Some servers describe more services than they list.
        let name = listed.as_deref().unwrap_or(typed);
        self.load(name).await?;
        self.pool
            .get_service_by_name(name)
            .ok_or_else(|| match &listed {
                Some(name) => Error::failed(format!(
                    "the server lists {name}, but does not describe it; {USE_FILES}"
                )),
                None => names::unknown("service", typed, &self.services, USE_LIST),
            })
    }

    /// Finds `package.Service/Method`. The package and the service may be left out if the rest is unambiguous.
    pub(crate) async fn method(&mut self, typed: &str) -> Result<MethodDescriptor> {
        let typed = typed.trim().trim_start_matches(['/', '.']);
        let mut undescribed = None;
        let methods: Vec<_> = match typed.rsplit_once(['/', '.']) {
            Some((service, _)) if !self.services.iter().any(|name| name == typed) => {
                self.service(service).await?.methods().collect()
            }
            _ => {
                let services: Vec<_> = self
                    .services()
                    .await?
                    .into_iter()
                    .filter_map(|(_, service)| {
                        service.map_err(|error| undescribed = Some(error)).ok()
                    })
                    .collect();
                services
                    .iter()
                    .flat_map(ServiceDescriptor::methods)
                    .collect()
            }
        };
        select(
            "method",
            typed,
            methods
                .into_iter()
                .map(|method| (method_name(&method), method)),
        )
        .map_err(|mut error| {
            if let Some(cause) = undescribed {
                error.message += &format!(" (a service was not searched: {})", cause.message);
            }
            error
        })
    }

    /// Finds a service, a method, a message or an enum.
    pub(crate) async fn declaration(&mut self, typed: &str) -> Result<Declaration> {
        let typed = typed.trim().trim_start_matches(['/', '.']);
        self.services().await?;
        let find = |pool: &_| {
            select(
                "service, method or type",
                typed,
                Declaration::all(pool).into_iter().map(|it| (it.name(), it)),
            )
        };
        if find(&self.pool).is_err() {
            self.load(typed).await?;
        }
        find(&self.pool)
    }

    /// Asks the server for the file of a symbol, unless it is known. An unknown symbol is not an error.
    pub(super) async fn load(&mut self, symbol: &str) -> Result<()> {
        let is_known = self.pool.get_service_by_name(symbol).is_some()
            || self.pool.get_message_by_name(symbol).is_some();
        let Some(reflection) = self.reflection.as_mut().filter(|_| !is_known) else {
            return Ok(());
        };
        let files = match reflection.encoded_files(symbol).await {
            Err(status) if status.code() == Code::NotFound => return Ok(()),
            files => files.map_err(explain)?,
        };
        self.add(files).map_err(|why| {
            Error::failed(format!(
                "the server's schema of {symbol} is invalid: {why}; {USE_FILES}"
            ))
        })
    }

    /// Returns the files that a file imports, also with `import option`.
    pub(crate) fn imports(&self, file: &FileDescriptor) -> Vec<FileDescriptor> {
        let original = self.originals.get(file.name());
        match original.and_then(|it| SchemaFile::decode(it).ok()) {
            Some(file) => file
                .imports()
                .filter_map(|it| self.pool.get_file_by_name(it))
                .collect(),
            None => file.dependencies().collect(),
        }
    }

    /// Encodes files of the pool as a descriptor set.
    pub(crate) fn encode(&self, set: &FileDescriptorSet) -> Vec<u8> {
        let files = set
            .file
            .iter()
            .map(|file| match self.originals.get(file.name()) {
                Some(original) => original.clone(),
                None => file.encode_to_vec().into(),
            });
        EncodedFiles {
            files: files.collect(),
        }
        .encode_to_vec()
    }

    pub(super) fn add(&mut self, encoded: Vec<Bytes>) -> Result<(), String> {
        let mut files = BTreeMap::new();
        for original in encoded {
            let file = decode_file(&original).map_err(|status| status.message().to_owned())?;
            self.originals.insert(file.name().to_owned(), original);
            files.insert(file.name().to_owned(), file);
        }
        // A missing import is harmless if it only declares options. Otherwise, the pool reports the missing type.
        for import in files
            .values()
            .flat_map(|file| file.dependency.clone())
            .collect::<Vec<_>>()
        {
            files
                .entry(import.clone())
                .or_insert_with(|| FileDescriptorProto {
                    name: Some(import),
                    ..Default::default()
                });
        }
        let mut files = Vec::from_iter(files.into_values());
        flatten_imports(&mut files);
        let mut pool = self.pool.clone();
        pool.add_file_descriptor_protos(files)
            .map_err(|error| error.to_string())?;
        // prost-reflect accepts such maps, and panics when it converts them.
        for entry in pool.all_messages().filter(|message| message.is_map_entry()) {
            let key = entry
                .get_field(1)
                .and_then(|key| prost_reflect::Value::default_value_for_field(&key).into_map_key());
            if key.is_none()
                || entry
                    .get_field(2)
                    .is_none_or(|value| value.is_list() || value.is_map())
            {
                return Err(format!("{} is not the entry of a map", entry.full_name()));
            }
        }
        self.pool = pool;
        Ok(())
    }
}

/// Returns a name such as `demo.v1.Greeter/Greet`.
pub(crate) fn method_name(method: &MethodDescriptor) -> String {
    Declaration::Method(method.clone()).name()
}

pub(crate) fn is_reflection(service: &str) -> bool {
    service.starts_with("grpc.reflection.")
}

fn select<T>(kind: &str, typed: &str, named: impl Iterator<Item = (String, T)>) -> Result<T> {
    let mut named: BTreeMap<_, _> = named.collect();
    // A short name means a declaration of the user, even if protobuf has one with the same name.
    let is_own = |name: &&String| {
        *name == typed || !name.starts_with("google.protobuf.") && !is_reflection(name)
    };
    let (own, all): (Vec<_>, Vec<_>) = (
        named.keys().filter(is_own).cloned().collect(),
        named.keys().cloned().collect(),
    );
    let name = match names::find(typed, &own)? {
        Some(name) => Some(name),
        None => names::find(typed, &all)?,
    };
    name.and_then(|name| named.remove(name))
        .ok_or_else(|| names::unknown(kind, typed, &own, USE_LIST))
}

fn explain(status: Status) -> Error {
    match status.code() {
        Code::Unimplemented => {
            Status::unimplemented(format!("the server has no reflection; {USE_FILES}")).into()
        }
        code => Status::new(
            code,
            format!("cannot read the schema: {}", status.message()),
        )
        .into(),
    }
}

const USE_FILES: &str = "pass its schema with --proto FILE or --descriptors FILE";
const USE_LIST: &str = "`blixard list` shows the services and their methods";

/// Time limit for each answer of the reflection.
const REFLECTION_TIMEOUT: Duration = Duration::from_secs(30);
