//! With `without_deref`, a program implements `Deref` for a client itself.
#![deny(warnings)]

use std::ops::Deref;

use blixard_rpc::{Channel, Result, Router, iroh_service};

#[iroh_service(without_deref)]
trait Greeter {
    async fn greet(&self) -> Result<String>;
}

impl<C> Deref for GreeterClient<C> {
    type Target = str;

    fn deref(&self) -> &str {
        "greeter"
    }
}

#[cfg_attr(test, test)]
fn main() {
    assert_eq!(&*GreeterClient::new(Channel::new(Router::new())), "greeter");
}
