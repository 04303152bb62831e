use blixard_rpc::message;

#[message]
enum Never {}

fn main() {}
