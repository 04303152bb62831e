//! Service traits of both versions of `grpc.reflection`. The implementation is in [`answers`](super::answers).

use super::messages::{ServerReflectionRequest, ServerReflectionResponse};
use crate::{
    call::{Context, Streaming},
    iroh_service,
    message::Result,
};

/// Version `v1`.
#[iroh_service(
    package = "grpc.reflection.v1",
    name = "ServerReflection",
    file_descriptor_set = include_bytes!("v1.bin")
)]
pub(super) trait V1 {
    /// Answers each request, in order.
    #[rpc(idempotent)]
    async fn server_reflection_info(
        &self,
        cx: &Context,
        questions: Streaming<ServerReflectionRequest>,
    ) -> Result<Streaming<ServerReflectionResponse>>;
}

/// Version `v1alpha`, which many tools still try first.
#[iroh_service(
    package = "grpc.reflection.v1alpha",
    name = "ServerReflection",
    file_descriptor_set = include_bytes!("v1alpha.bin")
)]
pub(super) trait V1Alpha {
    /// Answers each request, in order.
    #[rpc(idempotent)]
    async fn server_reflection_info(
        &self,
        cx: &Context,
        questions: Streaming<ServerReflectionRequest>,
    ) -> Result<Streaming<ServerReflectionResponse>>;
}
