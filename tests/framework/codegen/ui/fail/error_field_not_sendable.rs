use blixard_rpc::{RpcError, Status};

#[derive(Debug)]
pub struct Plain;

#[derive(Debug, RpcError)]
enum BankError {
    #[rpc(message = "at {at:?}")]
    Broken { at: Plain },
    #[rpc(status)]
    Other(Status),
}

fn main() {
    let _ = BankError::from(Status::aborted("x"));
}
