use blixard_rpc::message;

trait Shape: Send {}

#[message]
struct Drawing {
    shape: Box<dyn Shape>,
}

fn main() {}
