use blixard_rpc::message;

pub struct Plain;

#[message]
struct Job {
    value: (u32, Plain),
}

fn main() {}
