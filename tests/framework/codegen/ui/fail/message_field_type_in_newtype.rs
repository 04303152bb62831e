use blixard_rpc::message;

pub struct Plain;

#[message]
struct Job(Plain);

fn main() {}
