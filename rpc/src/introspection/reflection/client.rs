//! [`ReflectionClient`]: reads the schema of a server.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use prost_types::FileDescriptorProto;

use super::{
    api::{V1, V1Alpha, V1AlphaClient, V1Client},
    messages::{MessageRequest, MessageResponse, ServerReflectionRequest},
};
use crate::{
    call::{Channel, Context, Streaming},
    message::{Code, Result, Status},
};

/// Maximum size of a file and its imports together, in bytes.
pub(super) const MAX_SCHEMA_BYTES: usize = 16 << 20;

/// Maximum number of files that a file imports, directly or indirectly.
pub(super) const MAX_SCHEMA_FILES: usize = 4096;

/// Reads the schema of any server with gRPC reflection, version `v1` or `v1alpha`.
#[derive(Clone, Debug)]
pub struct ReflectionClient {
    channel: Channel,
    is_alpha: bool,
}

impl ReflectionClient {
    /// Creates a client.
    #[must_use]
    pub const fn new(channel: Channel) -> Self {
        Self {
            channel,
            is_alpha: false,
        }
    }

    /// Returns the full names of the services.
    ///
    /// # Errors
    /// Returns `UNIMPLEMENTED` if the server has no reflection.
    pub async fn services(&mut self) -> Result<Vec<String>> {
        match self.ask(MessageRequest::ListServices("*".into())).await? {
            MessageResponse::Services(list) => {
                Ok(list.service.into_iter().map(|it| it.name).collect())
            }
            _ => Err(malformed()),
        }
    }

    /// Returns the file that declares a service, a message or an enum, and the files that it imports. Imports that the server does not have
    /// are left out; many servers omit files that only declare options.
    ///
    /// # Errors
    /// Returns `NOT_FOUND` if the server does not know the symbol, `UNIMPLEMENTED` if it has no reflection, and `RESOURCE_EXHAUSTED` beyond
    /// 16 MiB or 4096 files.
    pub async fn files(&mut self, symbol: &str) -> Result<Vec<FileDescriptorProto>> {
        let files = self.encoded_files(symbol).await?.into_iter();
        files
            .map(|file| FileDescriptorProto::decode(file).map_err(|_| malformed()))
            .collect()
    }

    /// Returns the same files as [`files`](Self::files), as the server has sent them. Only this form
    /// contains editions, features and custom options.
    ///
    /// # Errors
    /// The same as for [`files`](Self::files).
    pub async fn encoded_files(&mut self, symbol: &str) -> Result<Vec<Bytes>> {
        let mut files = Received::default();
        files.add(
            self.ask(MessageRequest::FileContainingSymbol(symbol.into()))
                .await?,
        )?;
        while let Some(name) = files.imports.pop() {
            if files.by_name.contains_key(&name) {
                continue;
            }
            files.insert(name.clone(), None)?;
            match self.ask(MessageRequest::FileByFilename(name)).await {
                Err(status) if status.code() == Code::NotFound => {}
                answer => files.add(answer?)?,
            }
        }
        Ok(files.by_name.into_values().flatten().collect())
    }

    async fn ask(&mut self, question: MessageRequest) -> Result<MessageResponse> {
        match self.ask_once(question.clone()).await {
            Err(status) if status.code() == Code::Unimplemented && !self.is_alpha => {
                self.is_alpha = true;
                self.ask_once(question).await
            }
            answer => answer,
        }
    }

    async fn ask_once(&self, question: MessageRequest) -> Result<MessageResponse> {
        let questions = Streaming::from_iter([ServerReflectionRequest {
            host: String::new(),
            message_request: Some(question),
        }]);
        let channel = self.channel.clone();
        let mut answers = if self.is_alpha {
            V1AlphaClient::new(channel)
                .server_reflection_info(&Context::background(), questions)
                .await?
        } else {
            V1Client::new(channel)
                .server_reflection_info(&Context::background(), questions)
                .await?
        };
        let answer = answers.next().await.ok_or_else(malformed)??;
        match answer.message_response {
            Some(MessageResponse::Error(error)) if error.error_code != 0 => Err(Status::new(
                Code::from_number(error.error_code.cast_unsigned()),
                error.error_message,
            )),
            answer => answer.ok_or_else(malformed),
        }
    }
}

#[derive(Default)]
struct Received {
    /// `None` marks a file that was requested in vain.
    by_name: BTreeMap<String, Option<Bytes>>,
    imports: Vec<String>,
    size_bytes: usize,
}

impl Received {
    fn add(&mut self, answer: MessageResponse) -> Result<()> {
        let MessageResponse::Files(answer) = answer else {
            return Err(malformed());
        };
        for encoded in answer.file_descriptor_proto {
            let file = FileDescriptorProto::decode(&*encoded).map_err(|_| malformed())?;
            if !matches!(self.by_name.get(file.name()), Some(Some(_))) {
                self.size_bytes += encoded.len();
                self.imports.extend_from_slice(&file.dependency);
                self.insert(file.name().to_owned(), Some(encoded))?;
            }
        }
        Ok(())
    }

    fn insert(&mut self, name: String, file: Option<Bytes>) -> Result<()> {
        self.by_name.insert(name, file);
        if self.size_bytes > MAX_SCHEMA_BYTES || self.by_name.len() > MAX_SCHEMA_FILES {
            return Err(Status::resource_exhausted(format!(
                "the schema exceeds {MAX_SCHEMA_BYTES} bytes (MAX_SCHEMA_BYTES) or {MAX_SCHEMA_FILES} files (MAX_SCHEMA_FILES); use its .proto files instead"
            )));
        }
        Ok(())
    }
}

fn malformed() -> Status {
    Status::internal("the reflection of the server has sent a malformed answer")
}
