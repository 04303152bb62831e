//! [`Postcard`]: a name whose use is a compile error that gives the remedy.

/// Cannot be used. Postcard has no names, so a receiver could not notice that its type has another layout.
///
/// ```compile_fail,E0277
/// let wrapped = blixard_rpc::Postcard(1_u8);
/// ```
#[derive(Debug)]
pub struct Postcard<T: Removed>(pub T);

/// Has no implementations.
#[diagnostic::on_unimplemented(
    message = "`Postcard<T>` was removed, because it misread values whose fields or variants had another order",
    label = "send `{Self}` itself, with `#[iroh_service(serde)]` on the service or `#[convert(serde)]` on the field"
)]
#[allow(unnameable_types, reason = "nobody may implement the trait")]
pub trait Removed {}
