use blixard_rpc::message;

pub struct Plain;

#[message]
struct Job {
    value: Option<Plain>,
}

fn main() {}
