//! Nodes that lose their role during a migration. The machine stays where it is, and belongs to exactly one node.

use std::{
    mem,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use blixard_rpc::{
    Channel, Dispatch, Memory, Message as _, Peer, Result, Router, Status, Streaming,
    call::{Amount, Body, BodyStream, Part, Request, Response},
    codec::Codec,
};
use blixard_services::{
    auth::{Access, Peers, Policy},
    vm::{
        Cause, Change, HostConfig, MigrationMode, MigrationPhase, ReceiveRequest, TransferPart,
        VmEvent, VmHost, VmState, Vms, VmsClient, WatchResponse,
    },
};

use tokio::time::{sleep, timeout};

use crate::vm::{
    fake::Fake,
    node::{Folder, nano},
};

const SENDER: [u8; 32] = [7; 32];

/// Connects the sending node to the receiving node, and calls a function before each part of a machine arrives.
struct Link {
    router: Router,
    before: Arc<dyn Fn(&TransferPart) + Send + Sync>,
}

impl Dispatch for Link {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        request.peer = Peer::Key(SENDER);
        if request.method.path().ends_with("/Receive") {
            request.body = Body::stream(Parts {
                body: mem::replace(&mut request.body, Body::empty()),
                codec: request.codec,
                before: Arc::clone(&self.before),
            });
        }
        self.router.dispatch(request).await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.router)
    }
}

struct Parts {
    body: Body,
    codec: Codec,
    before: Arc<dyn Fn(&TransferPart) + Send + Sync>,
}

impl BodyStream for Parts {
    fn poll_part(self: Pin<&mut Self>, cx: &mut Context<'_>, _: Amount) -> Poll<Result<Part>> {
        let this = self.get_mut();
        let message = this.body.poll_next(cx);
        if let Poll::Ready(Some(Ok(message))) = &message {
            let request = ReceiveRequest::decode(this.codec, message.clone()).unwrap();
            (this.before)(&request.part);
        }
        message.map(Part::of)
    }
}

/// Two nodes. The first has the machine `web`, and sends it to the second.
struct Nodes {
    a: VmsClient,
    b: VmsClient,
    _hosts: [VmHost<Fake>; 2],
    _folders: [Folder; 2],
}

impl Nodes {
    /// Creates the nodes. The receiving node asks `access` for the role of the sending node, and the sending node refuses to call the
    /// receiving node as long as `refuses` is set.
    async fn new(
        access: Access,
        refuses: Arc<AtomicBool>,
        before: impl Fn(&TransferPart) + Send + Sync + 'static,
    ) -> Self {
        let folders = [Folder::new(), Folder::new()];
        let (receiver, b) = Fake::default().host(&folders[1]).await;
        let link = Channel::new(Memory::new(Link {
            router: Router::new().add(receiver.server()).layer(access),
            before: Arc::new(before),
        }));
        let config = HostConfig::default().nodes(move |_| match refuses.load(Ordering::Relaxed) {
            true => Err(Status::permission_denied("b has no role here")),
            false => Ok(link.clone()),
        });
        let (sender, a) = Fake::default().host_with(&folders[0], config).await;
        let created = a.create("web".into(), nano(), Change::default());
        created.await.unwrap();
        Self {
            a,
            b,
            _hosts: [sender, receiver],
            _folders: folders,
        }
    }

    async fn migrate(&self) {
        let mode = MigrationMode::Cold;
        let migrated = self
            .a
            .migrate("web".into(), "b".into(), mode, Change::default());
        assert!(migrated.await.unwrap().changed);
    }

    /// Waits until the machine stays on the first node, and returns the explanation.
    async fn stays(&self) -> String {
        let mut events = self.a.watch(None).await.unwrap();
        let VmEvent::Changed(stays) = until(&mut events, is_stopped).await else {
            unreachable!("the event has a machine");
        };
        let reason = stays.reason.unwrap();
        assert_eq!(reason.cause, Cause::NotMoved);
        reason.message
    }
}

fn peers(role: &str) -> Peers {
    let key = Peer::Key(SENDER);
    Peers::parse(&format!("[peers.a]\nkey = '{key}'\nroles = ['{role}']"), "").unwrap()
}

/// Waits for an event. The fake hypervisor takes ten minutes on each node to read the files of a machine, in paused time.
async fn until(events: &mut Streaming<WatchResponse>, holds: impl Fn(&VmEvent) -> bool) -> VmEvent {
    let found = async {
        loop {
            let event = events.next().await.unwrap().unwrap().event;
            if holds(&event) {
                return event;
            }
        }
    };
    let found = timeout(Duration::from_secs(3600), found).await;
    found.expect("the event occurs within an hour")
}

fn is_stopped(event: &VmEvent) -> bool {
    matches!(event, VmEvent::Changed(vm) if vm.state == VmState::Stopped)
}

/// The last part of the machine has already arrived when the role is lost.
#[tokio::test(start_paused = true)]
async fn a_node_without_its_role_cannot_complete_a_migration() {
    let access = Access::new(peers("node"), Policy::new());
    let lost = access.clone();
    let nodes = Nodes::new(access.clone(), Arc::default(), move |part| {
        if matches!(part, TransferPart::Take(_)) {
            lost.replace(peers("viewer"));
        }
    });
    let nodes = nodes.await;
    let mut events = nodes.b.watch(None).await.unwrap();
    nodes.migrate().await;
    let ends = |event: &VmEvent| is_stopped(event) || matches!(event, VmEvent::Removed(_));
    let end = until(&mut events, ends).await;
    assert_eq!(end, VmEvent::Removed("web".into()), "it was not received");
    // The first node cannot ask for the result until it has its role again.
    let waits = nodes.a.get("web".into()).await.unwrap().vm;
    assert_eq!(waits.migration.unwrap().phase, MigrationPhase::Offered);
    access.replace(peers("node"));
    let message = nodes.stays().await;
    assert!(message.contains("did not take it"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn a_machine_is_not_sent_to_a_node_that_loses_its_role() {
    let access = Access::new(peers("node"), Policy::new());
    let refuses = Arc::new(AtomicBool::new(false));
    let lost = Arc::clone(&refuses);
    let nodes = Nodes::new(access, Arc::clone(&refuses), move |_| {
        lost.store(true, Ordering::Relaxed);
    });
    let nodes = nodes.await;
    nodes.migrate().await;
    let message = nodes.stays().await;
    assert!(message.contains("b has no role here"), "{message}");
    assert!(nodes.b.list(String::new()).await.unwrap().vms.is_empty());
}

/// The answer of a node without a role does not delete the machine.
#[tokio::test(start_paused = true)]
async fn a_machine_is_not_removed_on_the_word_of_a_node_without_its_role() {
    let access = Access::new(peers("node"), Policy::new());
    let refuses = Arc::new(AtomicBool::new(false));
    let lost = Arc::clone(&refuses);
    let nodes = Nodes::new(access, Arc::clone(&refuses), move |part| {
        if matches!(part, TransferPart::Take(_)) {
            lost.store(true, Ordering::Relaxed);
        }
    });
    let nodes = nodes.await;
    let mut events = nodes.a.watch(None).await.unwrap();
    nodes.migrate().await;
    let mut received = nodes.b.watch(None).await.unwrap();
    until(&mut received, is_stopped).await;
    // In this time, the first node asks several times who owns the machine.
    sleep(Duration::from_secs(10)).await;
    let waits = nodes.a.get("web".into()).await.unwrap().vm;
    assert_eq!(waits.migration.unwrap().phase, MigrationPhase::Offered);
    refuses.store(false, Ordering::Relaxed);
    until(&mut events, |event| matches!(event, VmEvent::Moved(_))).await;
}
