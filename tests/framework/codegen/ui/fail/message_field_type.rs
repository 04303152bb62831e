use blixard_rpc::message;

use std::time::Instant;

#[message]
struct Greeting {
    from: Instant,
}

fn main() {}
