use blixard_rpc::message;

#[message]
struct Host {
    #[convert]
    address: std::net::Ipv4Addr,
}

fn main() {}
