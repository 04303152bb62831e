use blixard_rpc::message;

#[message]
pub struct Order {
    #[reserved(3)]
    id: String,
}

#[message]
pub enum Event {
    #[reserved(3)]
    Lost,
    Found(u32),
}

fn main() {}
