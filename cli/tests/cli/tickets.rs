//! Tickets with a secret: commands present it, and do not show it.

use blixard_rpc::{Status, middleware::Caller, serve, transport::iroh::IrohPeer};

use crate::user::User;

#[tokio::test]
async fn commands_present_the_secret_and_do_not_show_it() {
    let mut user = User::new();
    let everyone = |_: &Caller<'_>| Ok::<(), Status>(());
    user.serve(serve(user.router()).inspect(everyone)).await;
    let ticket = user.ok("echo $TICKET").await;
    let shown = user.json("blixard ticket show $TICKET").await;
    assert_eq!(shown["has_secret"], true);
    user.set("ADDRESS", shown["addresses"][0].as_str().unwrap());
    for line in [
        "target add demo $TICKET",
        "target ls",
        "target ls --json",
        "ticket show demo",
        "list demo",
        "list $(blixard ticket new demo --address $ADDRESS)",
        "describe $TICKET",
        "call $TICKET Greet {}",
        "health $TICKET",
        "inspect $TICKET",
        "ping $TICKET -c 1",
        "doctor $TICKET",
        "bench $TICKET Greet -d {} --total 2",
    ] {
        let text = user
            .ok(&format!("BLIXARD_LOG=debug blixard {line} 2>&1"))
            .await;
        assert!(!text.contains(tail(&ticket)), "{line}: {text}");
    }
}

#[tokio::test]
async fn errors_show_no_damaged_or_misplaced_ticket() {
    let user = User::with_server().await;
    let ticket = user.ok("echo $TICKET").await;
    for line in [
        "list ${TICKET%?}",
        "list ${TICKET#?}",
        "list ${TICKET: -30}",
        "list \"ticket: $TICKET\"",
        "list http://$TICKET",
        "list unix:$TICKET",
        "list --exec $TICKET",
        "list $URL --key-file a --cacert $TICKET",
        "list $TICKET --key-file $TICKET",
        "list $TICKET --max-time $TICKET",
        "doctor ${TICKET#?}",
        "call $URL $TICKET",
        "health $URL a $TICKET",
        "$TICKET",
        "--$TICKET",
        "expose $URL --allow $TICKET",
        "target add $TICKET demo",
        "target rm $TICKET",
        "ticket replace $TICKET",
        "ticket replace $TICKET --json",
    ] {
        let (code, out, errors) = user.run(&format!("blixard {line}")).await;
        let text = out + &errors;
        assert!(code != 0 && !text.contains(tail(&ticket)), "{line}: {text}");
    }
}

#[tokio::test]
async fn a_replaced_ticket_is_refused_after_a_restart() {
    let mut user = User::new();
    let start = async |user: &User| {
        let server = serve(user.router()).key_file(user.path("server.key"));
        server.bind("127.0.0.1:0").spawn().await.unwrap()
    };
    let first = start(&user).await;
    let old: IrohPeer = first.ticket().parse().unwrap();
    first.shutdown().await;
    user.ok("blixard ticket replace server.key").await;

    let second = start(&user).await;
    let address = second.endpoint().addr();
    assert_eq!(address.id, old.id());
    user.ok(&format!("blixard health {}", second.ticket()))
        .await;
    for refused in [old.with_addresses(address.addrs.clone()), address.into()] {
        user.set("OLD", refused.ticket());
        for command in ["health", "ping", "doctor"] {
            let (code, out, errors) = user.run(&format!("blixard {command} $OLD")).await;
            let text = out + &errors;
            assert!(
                code == 1 && text.contains("PERMISSION_DENIED") && !text.contains("key new"),
                "{command}: {text}"
            );
        }
    }
}

/// Returns a part of the secret that the damaged tickets keep.
fn tail(ticket: &str) -> &str {
    &ticket[ticket.len() - 20..ticket.len() - 2]
}
