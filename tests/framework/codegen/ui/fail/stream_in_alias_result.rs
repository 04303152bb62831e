use blixard_rpc::{Result, Streaming, iroh_service};

type Events = Streaming<String>;

#[iroh_service]
trait Store {
    async fn watch(&self) -> Result<Events>;
}

fn main() {}
