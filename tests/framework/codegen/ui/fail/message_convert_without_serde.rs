use blixard_rpc::message;

pub struct Plain;

#[message]
struct Job {
    #[convert(serde)]
    value: Plain,
}

fn main() {}
