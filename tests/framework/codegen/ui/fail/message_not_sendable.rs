pub struct Plain;

fn send<T: blixard_rpc::Message>(_: T) {}

fn main() {
    send(Plain);
}
