//! Schemas are compared through `proxy` and `expose`, and `inspect` shows the conflicts.

use blixard_rpc::{Code, Result, connect, iroh_service, middleware::Caller, serve};

use crate::user::User;

#[iroh_service(name = "Bank")]
trait Old {
    async fn balance(&self, account: u32) -> Result<u32>;
    async fn pay(&self, from: u32, to: u32) -> Result<()>;
}

#[iroh_service(name = "Bank")]
trait New {
    async fn balance(&self, account: u64) -> Result<u64> {
        Ok(account + 1)
    }
    async fn pay(&self, _to: u32, _from: u32) -> Result<()> {
        Ok(())
    }
}

impl New for () {}

#[tokio::test]
async fn a_conflict_is_refused_through_a_tunnel_and_inspected() {
    let mut user = User::new();
    user.serve(serve(NewServer::new(())).inspect(|_: &Caller<'_>| Ok(())))
        .await;
    let _expose = user
        .start("EXPOSED", "blixard expose $URL --bind 127.0.0.1:0")
        .await;
    let (_proxy, url) = user
        .start("PROXY", "blixard proxy $EXPOSED --listen 0")
        .await;

    let client = OldClient::new(connect(url).await.unwrap());
    assert_eq!(client.balance(7).await.unwrap(), 8);
    let refusal = client.pay(1, 2).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
    assert!(
        refusal
            .message()
            .contains("`BankPayRequest.to: uint32 = 2`"),
        "{refusal}"
    );

    let shown = user.ok("blixard inspect $TICKET").await;
    assert!(
        shown.contains("schema conflict refused for /Bank/Pay"),
        "{shown}"
    );
}
