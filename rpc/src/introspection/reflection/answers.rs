//! [`Answers`]: implements [gRPC server reflection](https://github.com/grpc/grpc/blob/master/doc/server-reflection.md).

use std::sync::Arc;

use futures_util::stream;
use prost::Message as _;

use super::{
    api::{V1, V1Alpha},
    files::{Files, Sent},
    messages::{
        ErrorResponse, ExtensionNumberResponse, ExtensionRequest, FileDescriptorResponse,
        ListServiceResponse, MessageRequest, MessageResponse, ServerReflectionRequest,
        ServerReflectionResponse, ServiceResponse,
    },
};
use crate::{
    call::{Body, Channel, Context, Dispatch as _, Streaming},
    encoding::SchemaError,
    message::{Code, MAX_MESSAGE_BYTES, Result, ServiceDescriptor, Status},
};

/// Maximum size of a request, in bytes. A larger request is answered with an error that does not repeat the request.
pub(super) const MAX_QUESTION_BYTES: usize = 4 * 1024;

/// Maximum number of bytes of files in an answer. The requested file is always included, even if it is larger. Imports beyond the limit are
/// omitted, and clients request them separately.
pub(super) const MAX_ANSWER_BYTES: usize = 1024 * 1024;

/// Maximum size of a file. The rest of a message is reserved for the repeated request and the encoding.
const MAX_FILE_BYTES: usize = MAX_MESSAGE_BYTES - 2 * MAX_QUESTION_BYTES;

/// Maximum number of bytes of a client's name that an error message repeats.
const MAX_ECHO_BYTES: usize = 128;

/// Implements both versions of the service.
#[derive(Clone, Debug)]
pub(super) struct Answers(pub(super) Arc<State>);

#[derive(Debug)]
pub(super) struct State {
    pub(super) services: Vec<&'static str>,
    pub(super) files: Files,
    pub(super) undescribed: Undescribed,
    /// The path and the service of tonic's reflection, for `v1` and `v1alpha`.
    pub(super) of_tonic: [Option<(&'static str, Channel)>; 2],
}

/// Services that cannot be described, with the reasons.
pub(super) type Undescribed = Vec<(&'static ServiceDescriptor, SchemaError)>;

impl Answers {
    fn stream(
        &self,
        cx: &Context,
        questions: Streaming<ServerReflectionRequest>,
    ) -> Streaming<ServerReflectionResponse> {
        let state = (Arc::clone(&self.0), cx.clone(), questions, Sent::default());
        Streaming::new(stream::unfold(
            state,
            |(service, cx, mut questions, mut sent)| async {
                let answer = match questions.next().await? {
                    Ok(question) => service.answer_together(&cx, question, &mut sent).await,
                    Err(status) => Err(status),
                };
                Some((answer, (service, cx, questions, sent)))
            },
        ))
        .until_shutdown()
    }
}

impl V1 for Answers {
    async fn server_reflection_info(
        &self,
        cx: &Context,
        questions: Streaming<ServerReflectionRequest>,
    ) -> Result<Streaming<ServerReflectionResponse>> {
        Ok(self.stream(cx, questions))
    }
}

impl V1Alpha for Answers {
    async fn server_reflection_info(
        &self,
        cx: &Context,
        questions: Streaming<ServerReflectionRequest>,
    ) -> Result<Streaming<ServerReflectionResponse>> {
        Ok(self.stream(cx, questions))
    }
}

impl State {
    /// Asks tonic's reflection first, so that its interceptors still decide who gets an answer.
    async fn answer_together(
        &self,
        cx: &Context,
        question: ServerReflectionRequest,
        sent: &mut Sent,
    ) -> Result<ServerReflectionResponse> {
        let Some((path, tonic)) = self.of_tonic[usize::from(cx.path().contains("v1alpha"))]
            .as_ref()
            .filter(|_| question.encoded_len() <= MAX_QUESTION_BYTES)
        else {
            return Ok(self.answer(question, sent));
        };
        let request = cx.same_caller(path, Body::one(question.encode_to_vec().into()));
        let asked = async { tonic.dispatch(request).await?.body.next().await.transpose() };
        let theirs = match asked.await {
            Err(status) if status.code() == Code::NotFound => None,
            other => other?,
        };
        let mut theirs = ServerReflectionResponse::decode(theirs.unwrap_or_default())
            .map_err(|error| Status::internal(format!("{path}: {error}")))?;
        match &mut theirs.message_response {
            Some(MessageResponse::Files(_)) => {}
            Some(MessageResponse::Services(ListServiceResponse { service })) => {
                service.extend(self.listed());
                service.sort_by(|a, b| a.name.cmp(&b.name));
                service.dedup();
            }
            Some(MessageResponse::Extensions(_)) if !matches!(&question.message_request, Some(MessageRequest::AllExtensionNumbersOfType(it)) if self.files.declaring(it).is_some()) =>
                {}
            _ => return Ok(self.answer(question, sent)),
        }
        Ok(theirs)
    }

    fn answer(
        &self,
        question: ServerReflectionRequest,
        sent: &mut Sent,
    ) -> ServerReflectionResponse {
        if question.encoded_len() > MAX_QUESTION_BYTES {
            let why = format!("a question has at most {MAX_QUESTION_BYTES} bytes");
            return ServerReflectionResponse {
                message_response: Some(failed(Code::ResourceExhausted, why)),
                ..ServerReflectionResponse::default()
            };
        }
        let response = match &question.message_request {
            None => failed(Code::InvalidArgument, "nothing was asked".to_owned()),
            Some(MessageRequest::ListServices(_)) => {
                MessageResponse::Services(ListServiceResponse {
                    service: self.listed().collect(),
                })
            }
            Some(MessageRequest::FileByFilename(name)) => {
                self.file(self.files.named(name), sent, "file", name)
            }
            Some(MessageRequest::FileContainingSymbol(name)) => self.symbol(name, sent),
            Some(MessageRequest::FileContainingExtension(ExtensionRequest {
                containing_type,
                extension_number,
            })) => {
                let file = self.files.extending(containing_type, *extension_number);
                let what = format!("extension {extension_number} of");
                self.file(file, sent, &what, containing_type)
            }
            Some(MessageRequest::AllExtensionNumbersOfType(name)) => {
                match self.files.extensions_of(name) {
                    Some(extension_number) => {
                        MessageResponse::Extensions(ExtensionNumberResponse {
                            base_type_name: name.clone(),
                            extension_number,
                        })
                    }
                    None => unknown("message", name),
                }
            }
        };
        ServerReflectionResponse {
            valid_host: question.host.clone(),
            original_request: Some(question),
            message_response: Some(response),
        }
    }

    fn listed(&self) -> impl Iterator<Item = ServiceResponse> {
        self.services.iter().map(|name| ServiceResponse {
            name: (*name).to_owned(),
        })
    }

    fn symbol(&self, name: &str, sent: &mut Sent) -> MessageResponse {
        let parent = name.rsplit_once('.').map_or("", |(parent, _)| parent);
        match self
            .undescribed
            .iter()
            .find(|(service, _)| [name, parent].contains(&service.name))
        {
            Some((service, error)) => failed(
                Code::Internal,
                format!("{} cannot be described: {error}", service.name),
            ),
            None => self.file(self.files.declaring(name), sent, "symbol", name),
        }
    }

    fn file(
        &self,
        found: Option<usize>,
        sent: &mut Sent,
        what: &str,
        name: &str,
    ) -> MessageResponse {
        let Some(file) = found else {
            return unknown(what, name);
        };
        let files = self.files.with_imports(file, sent, MAX_ANSWER_BYTES);
        if files.iter().any(|file| file.len() > MAX_FILE_BYTES) {
            let why = format!("the file has more than the {MAX_FILE_BYTES} bytes that can be sent");
            return failed(Code::ResourceExhausted, why);
        }
        MessageResponse::Files(FileDescriptorResponse {
            file_descriptor_proto: files,
        })
    }
}

fn unknown(what: &str, name: &str) -> MessageResponse {
    let name = &name[..name.floor_char_boundary(MAX_ECHO_BYTES)];
    failed(Code::NotFound, format!("no {what} {name:?} is known here"))
}

fn failed(code: Code, error_message: String) -> MessageResponse {
    MessageResponse::Error(ErrorResponse {
        error_code: code as i32,
        error_message,
    })
}
