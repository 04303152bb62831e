use blixard_rpc::message;

pub struct Plain;

#[message]
struct Job {
    #[convert(text)]
    value: Plain,
}

fn main() {}
