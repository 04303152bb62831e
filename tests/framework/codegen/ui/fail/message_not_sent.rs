use blixard_rpc::message;

pub struct Handle;

#[message]
pub struct WithoutDefault {
    #[not_sent]
    handle: Handle,
}

#[message]
pub enum OnVariant {
    Open,
    #[not_sent]
    Secret { token: String },
}

fn main() {}
