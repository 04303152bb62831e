//! Schemas are compared through `proxy` and `expose`, and `inspect` shows the conflicts.

use blixard_harness::tools;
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
        .start(
            "EXPOSED",
            "blixard expose $URL --bind 127.0.0.1:0 --allow-everyone",
        )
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

#[tokio::test]
async fn the_schema_of_files_is_compared() {
    let mut user = User::new();
    user.serve(serve(NewServer::new(()))).await;
    user.write(
        "old.proto",
        "syntax = 'proto3';
         service Bank { rpc Balance(Account) returns (Sum); rpc Pay(Payment) returns (Sum); }
         message Account { uint32 account = 1; }
         message Sum { uint64 value = 1; }
         message Payment { uint32 from = 1; uint32 to = 2; }",
    );
    let conflict = "`Payment.to: uint32 = 2`";
    for target in ["$TICKET", "$URL"] {
        let call = format!("blixard call {target} --proto old.proto");
        assert_eq!(
            user.ok(&format!("{call} Balance {{}}")).await,
            r#"{"value":"1"}"#
        );
        user.fails(&format!("{call} Pay {{}}"), 1, conflict).await;
        let bench = format!("blixard bench {target} --proto old.proto -n 20");
        user.ok(&format!("{bench} Balance")).await;
        assert_eq!(user.run(&format!("{bench} Pay")).await.0, 1);
    }

    if !tools::installed("curl") {
        return;
    }
    let proxy = "blixard proxy $TICKET --proto old.proto --listen 0";
    let _proxy = user.start("PROXY", proxy).await;
    for (method, json, says) in [
        ("Balance", "{}", r#"{"value":"1"}"#),
        ("Balance", r#"{"acount": 1}"#, "the nearest is 'account'"),
        ("Pay", "{}", conflict),
    ] {
        let curl = "curl -s --noproxy '*' -H content-type:application/json";
        let answer = user
            .ok(&format!("{curl} -d '{json}' $PROXY/Bank/{method}"))
            .await;
        assert!(answer.contains(says), "{answer}");
    }
}
