//! A mock of mockall implements the trait, and can be served.

use blixard_rpc::{Memory, Result, block_on, iroh_service};

#[iroh_service]
#[mockall::automock]
pub trait Greeter {
    #[rpc(idempotent)]
    async fn greet(&self, name: String) -> Result<String>;
}

#[cfg_attr(test, test)]
fn main() {
    let mut mock = MockGreeter::new();
    mock.expect_greet().once().returning(|name| Box::pin(async move { Ok(format!("Hi, {name}!")) }));
    let greeter = GreeterClient::new(Memory::new(GreeterServer::new(mock)));
    assert_eq!(block_on(greeter.greet("Ada".into())).unwrap(), "Hi, Ada!");
}
