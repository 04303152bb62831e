use blixard_rpc::message;

pub struct Plain;

#[message]
struct Page<T> {
    items: Vec<T>,
    next: Plain,
}

fn main() {}
