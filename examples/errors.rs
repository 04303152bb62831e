//! Error enums: the server returns a variant, and the client receives the same variant.
//!
//! On the wire, each variant is a status with a code, a message and details. Run it with `cargo run --example
//! errors`.

use std::{error::Error, sync::Mutex};

use blixard_rpc::{Router, RpcError, Status, iroh_service, serve};

/// Reasons why a withdrawal fails.
#[derive(Clone, Debug, RpcError)]
#[rpc(package = "errors.v1")]
pub enum BankError {
    /// The account does not exist.
    #[rpc(code = "NOT_FOUND", message = "there is no account {name}")]
    NoAccount {
        /// Name of the account.
        name: String,
    },
    /// The account has not enough money.
    #[rpc(code = "FAILED_PRECONDITION", message = "{missing} are missing")]
    TooLittle {
        /// Amount that is missing.
        missing: u64,
    },
    /// All other errors: network failures, and variants that this client does not know.
    #[rpc(status)]
    Other(Status),
}

/// A bank with one account, which belongs to Ada.
#[iroh_service(package = "errors.v1")]
pub trait Bank {
    /// Withdraws money from an account and returns the remaining amount.
    async fn withdraw(&self, name: String, amount: u64) -> Result<u64, BankError>;
}

struct MyBank {
    ada: Mutex<u64>,
}

impl Bank for MyBank {
    async fn withdraw(&self, name: String, amount: u64) -> Result<u64, BankError> {
        if name != "Ada" {
            return Err(BankError::NoAccount { name });
        }
        let mut left = self.ada.lock().expect("no holder panics");
        *left = left.checked_sub(amount).ok_or(BankError::TooLittle {
            missing: amount.saturating_sub(*left),
        })?;
        Ok(*left)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let ada = Mutex::new(100);
    let router = Router::new().add(BankServer::new(MyBank { ada }));
    let server = serve(router).spawn().await?;
    let bank = BankClient::connect(server.ticket()).await?;

    for (name, amount) in [("Ada", 30), ("Ada", 1000), ("Bob", 1)] {
        println!("{name} withdraws {amount}:");
        match bank.withdraw(name.into(), amount).await {
            Ok(left) => println!("  {left} are left"),
            Err(BankError::TooLittle { missing }) => println!("  bring {missing} more, then again"),
            Err(error @ BankError::NoAccount { .. }) => println!("  {error}"),
            Err(BankError::Other(status)) => println!("  {status}"),
        }
    }

    println!("what a program in another language sees of an error:");
    let status = Status::from(BankError::TooLittle { missing: 5 });
    println!("  {} {:?}", status.code(), status.message());
    println!("  detail of type {}", status.details()[0].type_url);

    println!("a call to a server that has gone:");
    server.shutdown().await;
    if let Err(BankError::Other(status)) = bank.withdraw("Ada".into(), 1).await {
        println!("  {status}");
        println!("  safe to send again: {}", !status.was_accepted());
    }
    Ok(())
}
