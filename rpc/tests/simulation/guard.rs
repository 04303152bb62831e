//! Admits the connections of a scenario and logs them in, with hooks that can be slow, fail and subscribe.

use blixard_rpc::{
    Channel, Context, Result, Status, Streaming, iroh_service,
    middleware::{Authorizer, Caller},
    peers::Session,
};

use crate::{
    ledger::{Hook, Ledger, Node},
    plan::Step,
    service::pause,
    settings::MS,
    stranger::is_stranger,
};

#[iroh_service]
pub trait Door {
    async fn login(&self, cx: &Context) -> Result<()>;
    #[rpc(oneway)]
    async fn knock(&self, cx: &Context);
    async fn news(&self) -> Result<Streaming<u32>>;
}

/// Guards one server.
#[derive(Clone)]
pub struct Guard(pub Ledger, pub Node);

struct Admitted;
struct LoggedIn;

impl Guard {
    pub async fn admit(self, session: Session) -> Result<()> {
        self.0.facts().dials.push(self.0.elapsed());
        self.decide(Hook::Admit)
            .await
            .map(|()| session.set(Admitted))
    }

    async fn decide(&self, hook: Hook) -> Result<()> {
        if self.0.settings.has_logins {
            pause(MS * self.0.pick(&[0, 1, 8])).await;
        }
        let step = self.0.facts().hooks.get(&(self.1, hook)).copied();
        match step {
            Some(Step::Fail(code)) => Err(Status::new(code, "the door is locked")),
            Some(Step::Hang) => std::future::pending().await,
            Some(Step::Panic) => std::panic::resume_unwind(Box::new("as planned")),
            _ => Ok(()),
        }
    }
}

impl Door for Guard {
    async fn knock(&self, cx: &Context) {
        pause(8 * MS).await;
        cx.session().unwrap().set(LoggedIn);
    }

    async fn login(&self, cx: &Context) -> Result<()> {
        self.decide(Hook::Login).await?;
        cx.session().map(|it| it.set(LoggedIn))
    }

    async fn news(&self) -> Result<Streaming<u32>> {
        Ok(Streaming::new(futures_util::stream::pending()).until_shutdown())
    }
}

impl Authorizer for Guard {
    async fn authorize(&self, caller: &Caller<'_>) -> Result<()> {
        if is_stranger(&self.0, caller.peer()) {
            return Err(Status::permission_denied("a stranger"));
        }
        // The server only asks whether it may list a connection. No handler follows.
        if caller.is_question() {
            return Ok(());
        }
        let (ledger, path) = (&self.0, caller.path());
        // The connection can end while a call waits in a layer.
        if caller
            .session()
            .is_err_and(|it| it.code() == blixard_rpc::Code::Unavailable)
        {
            return Ok(());
        }
        let Ok(session) = caller.session() else {
            // The trial `inheritance` passes a call on to the same method, which makes it a forwarded call.
            let is_passed_on =
                path.ends_with("Talk") && caller.metadata().get("traceparent").is_some();
            let is_relayed = ledger.settings.is_mixed && caller.metadata().get("relayed").is_some();
            ledger.check(is_passed_on || is_relayed, || {
                format!("9: {path} has no session")
            });
            return Ok(());
        };
        let is_open = !ledger.settings.has_logins || path.contains("Inspect");
        let is_complete = session.get::<Admitted>().is_some()
            && (is_open || path.starts_with("/Door") || session.get::<LoggedIn>().is_some());
        // A session that has ended has no values, and its calls end before their handlers.
        let has_ended = futures_util::FutureExt::now_or_never(session.closed()).is_some();
        ledger.check(is_complete || has_ended, || {
            format!("9: {path} runs without an admission or a login")
        });
        // The probes of a dual channel and the calls of `cx.caller()` begin below the layers.
        let is_below = path.ends_with("Ping")
            || path.ends_with("Check") && caller.metadata().get("blixard-health-probe").is_none();
        ledger.check(
            is_open || is_below || caller.metadata().get("token").is_some(),
            || format!("9: {path} has skipped the layers of its client"),
        );
        Ok(())
    }
}

pub async fn log_in(ledger: Ledger, to: Channel) -> Result<()> {
    let door = DoorClient::new(to);
    if ledger.settings.subscribes {
        blixard_rpc::spawn(door.news().await?.collect());
    }
    let is_open = ledger.facts().hooks.is_empty();
    if is_open && ledger.one_in(3) {
        door.knock(&Context::background()).await;
        return Ok(());
    }
    door.login(&Context::background())
        .await
        .inspect(|()| ledger.note("has logged in"))
}
