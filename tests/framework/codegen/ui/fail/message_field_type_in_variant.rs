use blixard_rpc::message;

pub struct Plain;

#[message]
enum Event {
    Started(Plain),
    Moved(u32, Vec<Plain>),
}

fn main() {}
