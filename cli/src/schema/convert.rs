//! Converts messages and the details of statuses with a [`Schema`].

use base64::{Engine as _, engine::general_purpose::STANDARD};
use blixard_rpc::{Code, Status, status::Detail, transcode::Transcoder};
use bytes::Bytes;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor};
use serde_json::{Value, json};

use super::{catalog::Schema, salvage::salvage};
use crate::{
    error::{Error, Result},
    input::Values,
};

impl Schema {
    /// Runs a conversion. If it needs the type of an `Any`, the type is requested from the server.
    async fn convert<T>(
        &mut self,
        message: &MessageDescriptor,
        convert: impl Fn(Transcoder) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let mut requested = 0;
        loop {
            // A descriptor knows only the types that its pool had when it was taken.
            let current = self
                .pool
                .get_message_by_name(message.full_name())
                .unwrap_or_else(|| message.clone());
            let status = match convert(
                Transcoder::new(current)
                    .expand_cbor(true)
                    .ignore_unknown(self.ignores_unknown),
            ) {
                Ok(converted) => return Ok(converted),
                Err(status) => status,
            };
            requested += 1;
            match missing_type(&status) {
                Some(name)
                    if requested <= MAX_REQUESTED_TYPES && self.message(name).await.is_some() => {}
                _ => return Err(status),
            }
        }
    }

    /// Returns the JSON of a response. The call has succeeded, so a value without a JSON form must not hide the others.
    pub(crate) async fn response(
        &mut self,
        method: &MethodDescriptor,
        message: Bytes,
        style: impl Fn(Transcoder) -> Transcoder,
    ) -> Result<String> {
        // The channel has at least the default limit.
        let (bytes, max) = (message.len(), self.sizes.message_bytes());
        if bytes > blixard_rpc::internal::encoded_limit_bytes(max) {
            return Err(Status::resource_exhausted(format!("a response of {bytes} bytes is over the limit of {max} bytes: raise --max-message-bytes")).into());
        }
        let output = method.output();
        match self
            .convert(&output, |it| style(it).to_json(message.clone()))
            .await
        {
            Err(status) if status.code() == Code::Internal => {
                let output = self
                    .pool
                    .get_message_by_name(output.full_name())
                    .unwrap_or(output);
                Ok(
                    salvage(&DynamicMessage::decode(output, message).map_err(|_| status)?)
                        .to_string(),
                )
            }
            json => Ok(json?),
        }
    }

    /// Encodes the next request. Returns `None` at the end of the input.
    pub(crate) async fn next_request(
        &mut self,
        method: &MethodDescriptor,
        values: &mut Values,
    ) -> Result<Option<Bytes>> {
        let Some(json) = values.recv().await.transpose()? else {
            return Ok(None);
        };
        let max_bytes = self.sizes.message_bytes();
        let encoded = self
            .convert(&method.input(), |it| {
                it.max_message_bytes(max_bytes)
                    .to_protobuf(json.get().as_bytes())
            })
            .await;
        encoded.map(Some).map_err(Error::rejected)
    }

    /// Converts a status, and decodes its details.
    pub(crate) async fn error(&mut self, status: Status) -> Error {
        let mut details = Vec::new();
        for detail in status.details() {
            let mut json = match self.decode(detail).await {
                Some(object @ Value::Object(_)) => object,
                Some(value) => json!({ "value": value }),
                None => json!({ "@base64": STANDARD.encode(&detail.value) }),
            };
            json["@type"] = detail.type_url.as_str().into();
            details.push(json);
        }
        Error {
            details,
            ..status.into()
        }
    }

    async fn decode(&mut self, detail: &Detail) -> Option<Value> {
        let message = self.message(detail.type_url.rsplit('/').next()?).await?;
        self.convert(&message, |it| it.to_json(detail.value.clone()))
            .await
            .ok()?
            .parse()
            .ok()
    }

    async fn message(&mut self, name: &str) -> Option<MessageDescriptor> {
        let _ = self.load(name).await;
        if name.starts_with("google.rpc.") && self.pool.get_message_by_name(name).is_none() {
            let file = protox::file::File::from_source(
                "blixard/error_details.proto",
                include_str!("error_details.proto"),
            )
            .ok()?;
            self.add(vec![file.file_descriptor_proto().encode_to_vec().into()])
                .ok()?;
        }
        self.pool.get_message_by_name(name)
    }
}

/// Returns the type that a conversion lacks. The transcoder reports it only as text.
fn missing_type(status: &Status) -> Option<&str> {
    Some(
        status
            .message()
            .split_once("message '")?
            .1
            .split_once("' not found")?
            .0,
    )
}

/// Maximum number of types that are requested for one message.
const MAX_REQUESTED_TYPES: usize = 256;
