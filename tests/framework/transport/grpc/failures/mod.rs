//! Status codes of calls that fail without a gRPC status, and whether the client may send these calls again.

mod first_item;
mod resets;
mod unsent_calls;
mod was_accepted;
