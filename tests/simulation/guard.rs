//! Admits the connections of a scenario and logs them in, with hooks that can be slow.

use std::time::Duration;

use blixard_rpc::{
    Channel, Context, Result, iroh_service,
    middleware::{Authorizer, Caller},
    peers::Session,
};
use tokio::time::sleep;

use crate::ledger::Ledger;

#[iroh_service]
pub trait Door {
    async fn login(&self, cx: &Context) -> Result<()>;
}

/// Guards one server.
#[derive(Clone)]
pub struct Guard(pub Ledger);

struct Admitted;
struct LoggedIn;

impl Guard {
    pub async fn admit(self, session: Session) -> Result<()> {
        self.dawdle().await;
        session.set(Admitted);
        Ok(())
    }

    async fn dawdle(&self) {
        if self.0.has_logins {
            sleep(Duration::from_millis(self.0.pick(&[0, 1, 8]))).await;
        }
    }
}

impl Door for Guard {
    async fn login(&self, cx: &Context) -> Result<()> {
        self.dawdle().await;
        cx.session()?.set(LoggedIn);
        Ok(())
    }
}

impl Authorizer for Guard {
    async fn authorize(&self, caller: &Caller<'_>) -> Result<()> {
        let (Self(ledger), session, path) = (self, caller.session()?, caller.path());
        let is_open = !ledger.has_logins || path == "/Door/Login" || path.contains("Inspect");
        let is_complete =
            session.get::<Admitted>().is_some() && (is_open || session.get::<LoggedIn>().is_some());
        ledger.check(is_complete, || {
            format!("9: {path} runs without an admission or a login")
        });
        Ok(())
    }
}

pub async fn log_in(ledger: Ledger, to: Channel) -> Result<()> {
    DoorClient::new(to)
        .login(&Context::background())
        .await
        .inspect(|()| ledger.note("has logged in"))
}
