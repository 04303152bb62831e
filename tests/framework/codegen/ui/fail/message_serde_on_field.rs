use blixard_rpc::message;

#[message]
struct Greeting {
    #[serde(rename = "t")]
    text: String,
}

fn main() {}
