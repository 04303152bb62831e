//! [`Inbound`]: the Raft service, which authenticates and checks requests before it passes them to the engine.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use blixard_rpc::{Code, Context, Peer as Caller, Result, Status, Streaming, status::OneLine};
use blixard_services::raft::{
    MessageBatch, MessageReceipt, Raft, RaftMessage, RaftRequest, SnapshotPart, SnapshotProgress,
};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, timeout};

use crate::{
    class::Class,
    engine::{Ask, Engine},
    member::INSECURE_SENDER,
    schedule::{Batched, Unbatched},
    state::{PeerState, Refused, TransportState, lock},
};

use super::snapshot::SnapshotCall;

/// Implementation of the Raft service. It authenticates and checks requests and passes them to the engine.
///
/// [`Transport::server`](crate::Transport::server) creates this service.
pub struct Inbound<E> {
    shared: Arc<TransportState>,
    engine: Arc<E>,
}

impl<E: Engine> Inbound<E> {
    pub(crate) const fn new(shared: Arc<TransportState>, engine: Arc<E>) -> Self {
        Self { shared, engine }
    }

    pub(crate) fn knows(&self, caller: &blixard_rpc::Peer) -> bool {
        self.shared.knows(caller)
    }

    /// Identifies the calling member by the identity that its transport has proved.
    ///
    /// # Errors
    /// Returns `UNAUTHENTICATED` if the caller has proved no identity, and `PERMISSION_DENIED` if it is not a member.
    fn sender(&self, cx: &Context) -> Result<Arc<PeerState>> {
        let caller = cx.peer();
        let shared = &self.shared;
        let sender = if shared.trusts_the_word_of(caller) {
            let word = cx.metadata().get(INSECURE_SENDER);
            word.and_then(|word| shared.peer(word.parse().ok()?))
        } else {
            shared.identify(caller)
        };
        sender.ok_or_else(|| shared.refuse_stranger(caller))
    }

    /// Identifies the calling member, and checks that the request is for this cluster and member.
    fn checked_sender(&self, cx: &Context, cluster: &str, target: u64) -> Result<Arc<PeerState>> {
        let sender = self.sender(cx)?;
        self.shared.check(cx.peer(), cluster, target)?;
        sender.record_contact(&self.shared);
        Ok(sender)
    }

    pub(crate) async fn ask(
        &self,
        cx: &Context,
        ask: Ask,
        request: RaftRequest,
    ) -> Result<RaftMessage> {
        let sender = self.checked_sender(cx, &request.cluster, request.target)?;
        sender.received(ask.class(), 1, request.payload.len());
        let request = RaftMessage {
            term: request.term,
            payload: request.payload,
        };
        let answer = self.engine.ask(sender.id(), ask, request).await;
        answer.map_err(|status| self.count_malformed(cx)(status))
    }

    /// Returns a function that counts an `INVALID_ARGUMENT` as a refusal, and passes every status
    /// on. Only the engine and the upload can tell that the content of a request is malformed.
    fn count_malformed(&self, cx: &Context) -> impl Fn(Status) -> Status + Send + Sync + use<E> {
        let (shared, caller) = (Arc::clone(&self.shared), cx.peer().clone());
        move |status| match status.code() {
            Code::InvalidArgument => shared.refuse(Refused::Malformed, &caller, status),
            _ => status,
        }
    }

    /// Registers a stream of batches that a member has opened.
    fn incoming_stream(&self, cx: &Context, class: Class) -> Result<IncomingStream> {
        // Read before the sender is looked up: if the sender is removed in between, the first batch detects the new version.
        let version = self.shared.version();
        let sender = self.sender(cx)?;
        let number = sender
            .class(class)
            .streams_opened
            .fetch_add(1, Ordering::AcqRel)
            + 1;
        Ok(IncomingStream {
            shared: Arc::clone(&self.shared),
            version,
            caller: cx.peer().clone(),
            sender,
            class,
            number,
            is_started: false,
        })
    }

    pub(crate) fn messages(
        &self,
        cx: &Context,
        class: Class,
        batches: Streaming<MessageBatch>,
    ) -> Result<Streaming<MessageReceipt>> {
        let delivery = Delivery {
            incoming: self.incoming_stream(cx, class)?,
            engine: Arc::clone(&self.engine),
            batches,
            end: None,
        };
        let receipts = stream::unfold(Some(delivery), |delivery| async move {
            let mut delivery = delivery?;
            let receipt = delivery.next().await?;
            let goes_on = receipt.is_ok();
            Some((receipt, goes_on.then_some(delivery)))
        });
        Ok(Streaming::new(receipts.map_err(self.count_malformed(cx))))
    }
}

/// Delivers a stream of one-way messages to the engine.
struct Delivery<E> {
    incoming: IncomingStream,
    engine: Arc<E>,
    batches: Streaming<MessageBatch>,
    /// End of the stream, if it was found while a receipt had to be sent first.
    end: Option<Option<Status>>,
}

impl<E: Engine> Delivery<E> {
    /// Delivers the next batch, and further batches that have already arrived. Returns one receipt for all of them, because a receipt costs
    /// as much as a batch.
    async fn next(&mut self) -> Option<Result<MessageReceipt>> {
        if let Some(end) = self.end.take() {
            return end.map(Err);
        }
        let mut receipt = match self.batches.next().await? {
            Ok(batch) => self.incoming.deliver(&*self.engine, batch).await,
            Err(status) => Err(status),
        };
        let began = Instant::now();
        for _ in 1..BATCHES_PER_RECEIPT {
            if receipt.is_err() || began.elapsed() > RECEIPT_DELAY {
                break;
            }
            match self.batches.next().now_or_never() {
                Some(Some(Ok(batch))) => {
                    receipt = self.incoming.deliver(&*self.engine, batch).await;
                }
                Some(end) => {
                    self.end = Some(end.and_then(Result::err));
                    break;
                }
                None => break,
            }
        }
        Some(receipt)
    }
}

/// Maximum number of batches per receipt: a fifth of the batches that may be in flight, so that the sender does not have to wait.
const BATCHES_PER_RECEIPT: usize = 8;

/// Maximum time that deliveries may delay a receipt. A slower engine acknowledges each batch separately.
const RECEIPT_DELAY: Duration = Duration::from_millis(1);

/// Incoming stream of batches, with the state for checking each batch before it reaches the engine.
struct IncomingStream {
    shared: Arc<TransportState>,
    /// Version of the members at which the sender was last known to be one.
    version: u64,
    caller: Caller,
    sender: Arc<PeerState>,
    class: Class,
    number: u64,
    is_started: bool,
}

impl IncomingStream {
    /// Checks a batch and records it as received.
    ///
    /// # Errors
    /// Returns an error if the batch is for another cluster or member, the sender is no longer a member, or a newer stream exists.
    fn check(&mut self, batch: &MessageBatch) -> Result<()> {
        self.shared
            .check(&self.caller, &batch.cluster, batch.target)?;
        let version = self.shared.version();
        if version != self.version {
            let is_member = self
                .shared
                .peer(self.sender.id())
                .is_some_and(|known| Arc::ptr_eq(&known, &self.sender));
            if !is_member {
                return Err(Status::unavailable(
                    "the members have changed: open a new stream",
                ));
            }
            self.version = version;
        }
        if !self.is_started {
            // Only a valid batch replaces the previous stream. An empty or refused stream does not.
            let newest_stream = &self.sender.class(self.class).newest_stream;
            newest_stream.fetch_max(self.number, Ordering::AcqRel);
        }
        self.check_newest()?;
        if !self.is_started {
            self.is_started = true;
            self.sender.record_contact(&self.shared);
        }
        let bytes = batch.messages.iter().map(|message| message.payload.len());
        self.sender
            .received(self.class, batch.messages.len(), bytes.sum());
        Ok(())
    }

    /// Checks that this is the newest stream of the sender and class.
    ///
    /// # Errors
    /// Returns `ABORTED` if a newer stream exists, because its messages must not be followed by older ones.
    fn check_newest(&self) -> Result<()> {
        let newest = self
            .sender
            .class(self.class)
            .newest_stream
            .load(Ordering::Acquire);
        if newest == self.number {
            return Ok(());
        }
        Err(Status::aborted("a newer stream has replaced this one"))
    }

    async fn deliver(
        &mut self,
        engine: &impl Engine,
        batch: MessageBatch,
    ) -> Result<MessageReceipt> {
        self.check(&batch)?;
        // The lock is held across the delivery on purpose: streams of the same member and class must take turns. The second check is needed
        // because a newer stream may have delivered messages while this one waited for the lock.
        let _guard = self.sender.class(self.class).delivery_lock.lock().await;
        self.check_newest()?;
        engine
            .deliver(self.sender.id(), self.class, batch.messages)
            .await?;
        Ok(MessageReceipt {
            sequence: batch.sequence,
            messages: Vec::new(),
        })
    }
}

impl TransportState {
    /// Checks that a request is for this cluster and member.
    ///
    /// # Errors
    /// Returns an error if the request is for another cluster or member.
    fn check(&self, caller: &Caller, cluster: &str, target: u64) -> Result<()> {
        if cluster != self.config.cluster {
            return Err(self.refuse(
                Refused::Foreign,
                caller,
                Status::permission_denied(format!(
                    "member {} belongs to another cluster than {cluster:?}",
                    self.config.id
                )),
            ));
        }
        if target != self.config.id {
            return Err(self.refuse(
                Refused::Misdirected,
                caller,
                Status::failed_precondition(format!(
                    "this is member {}, not member {target}",
                    self.config.id
                )),
            ));
        }
        Ok(())
    }

    /// Returns whether the caller is a member, which may be this one.
    pub(crate) fn knows(&self, caller: &Caller) -> bool {
        self.trusts_the_word_of(caller)
            || self.identify(caller).is_some()
            || *lock(&self.own) == *caller
    }

    fn trusts_the_word_of(&self, caller: &Caller) -> bool {
        self.config.insecure && is_unproven(caller)
    }

    /// Returns `UNAUTHENTICATED` if the caller has proved no identity, and otherwise `PERMISSION_DENIED`.
    pub(crate) fn refuse_stranger(&self, caller: &Caller) -> Status {
        if is_unproven(caller) && !self.config.insecure {
            let text = format!(
                "{caller} is not authenticated: call over iroh, or over gRPC with mutual TLS"
            );
            return self.refuse(Refused::Unproven, caller, Status::unauthenticated(text));
        }
        let text = format!(
            "{caller} is not a member of the cluster of member {}",
            self.config.id
        );
        self.refuse(Refused::Stranger, caller, Status::permission_denied(text))
    }

    /// Counts a refusal, and logs it if it repeats.
    pub(crate) fn refuse(&self, reason: Refused, caller: &Caller, status: Status) -> Status {
        if self.refused.add(reason) {
            let cluster = &self.config.cluster;
            tracing::warn!(cluster, caller = %OneLine(&caller), reason = reason.name(), %status, "requests are refused repeatedly");
        }
        tracing::debug!(caller = %OneLine(&caller), reason = reason.name(), %status, "refused");
        status
    }
}

const fn is_unproven(caller: &Caller) -> bool {
    matches!(
        caller,
        Caller::Memory | Caller::Address(_) | Caller::Unknown
    )
}

impl<E: Engine> Raft for Inbound<E> {
    async fn vote(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        self.ask(cx, Ask::Vote, request).await
    }

    async fn pre_vote(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        self.ask(cx, Ask::PreVote, request).await
    }

    async fn transfer_leader(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        self.ask(cx, Ask::TransferLeader, request).await
    }

    async fn heartbeat(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        self.ask(cx, Ask::Heartbeat, request).await
    }

    async fn check(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        let sender = self.checked_sender(cx, &request.cluster, request.target)?;
        let question = RaftMessage::new(request.term, request.payload);
        let answer = self.engine.check(sender.id(), question).await;
        answer.map_err(self.count_malformed(cx))
    }

    async fn append(
        &self,
        cx: &Context,
        batches: Streaming<MessageBatch>,
    ) -> Result<Streaming<MessageReceipt>> {
        let mut incoming = self.incoming_stream(cx, Class::LogAppend)?;
        let from = incoming.sender.id();
        let requests = Unbatched::new(batches, move |batch: MessageBatch| {
            incoming.check(&batch)?;
            Ok(batch.messages)
        });
        let count = self.count_malformed(cx);
        let responses = self.engine.append(from, Streaming::new(requests)).await;
        let receipts = Batched::new(responses.map_err(&count)?).map(move |messages| {
            Ok(MessageReceipt {
                sequence: 0,
                messages: messages.map_err(&count)?,
            })
        });
        Ok(Streaming::new(receipts))
    }

    async fn snapshot(
        &self,
        cx: &Context,
        mut parts: Streaming<SnapshotPart>,
    ) -> Result<Streaming<SnapshotProgress>> {
        let idle = self.shared.config.snapshot.idle_timeout;
        // Unauthenticated callers are refused before the first message is awaited.
        self.sender(cx)?;
        let count = self.count_malformed(cx);
        let begin = match timeout(idle, parts.next()).await {
            Ok(Some(Ok(SnapshotPart::Begin(begin)))) => begin,
            Ok(Some(Err(status))) => return Err(count(status)),
            Ok(Some(Ok(_)) | None) => {
                return Err(count(Status::invalid_argument(
                    "an upload must start with `SnapshotBegin`",
                )));
            }
            Err(_) => {
                return Err(Status::deadline_exceeded(
                    "the upload did not start in time",
                ));
            }
        };
        let sender = self.checked_sender(cx, &begin.cluster, begin.target)?;
        let (shared, engine) = (Arc::clone(&self.shared), Arc::clone(&self.engine));
        let call = SnapshotCall::begin(shared, engine, sender, &begin).await;
        let call = call.map_err(&count)?;
        // A separate task reads chunks even if the caller does not read the answers yet.
        Ok(Streaming::spawn(4, |progress| async move {
            call.receive(begin, parts, &progress).await.map_err(count)
        }))
    }

    async fn election_messages(
        &self,
        cx: &Context,
        batches: Streaming<MessageBatch>,
    ) -> Result<Streaming<MessageReceipt>> {
        self.messages(cx, Class::Election, batches)
    }

    async fn heartbeat_messages(
        &self,
        cx: &Context,
        batches: Streaming<MessageBatch>,
    ) -> Result<Streaming<MessageReceipt>> {
        self.messages(cx, Class::Heartbeat, batches)
    }

    async fn append_messages(
        &self,
        cx: &Context,
        batches: Streaming<MessageBatch>,
    ) -> Result<Streaming<MessageReceipt>> {
        self.messages(cx, Class::LogAppend, batches)
    }
}

impl<E> fmt::Debug for Inbound<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbound").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use blixard_rpc::{CallOptions, Channel, Memory, Router};
    use blixard_services::raft::RaftClient;

    use super::*;
    use crate::{Member, MemberId, Network, Transport, TransportConfig};

    /// Engine that can decode no message.
    struct Strict;

    impl Engine for Strict {
        async fn ask(&self, _: MemberId, ask: Ask, _: RaftMessage) -> Result<RaftMessage> {
            Err(match ask {
                Ask::Vote => Status::invalid_argument("not a message"),
                _ => Status::unavailable("the engine has stopped"),
            })
        }

        async fn append(
            &self,
            _: MemberId,
            requests: Streaming<RaftMessage>,
        ) -> Result<Streaming<RaftMessage>> {
            Ok(Streaming::new(
                requests.map(|_| Err(Status::invalid_argument("not a message"))),
            ))
        }

        async fn deliver(&self, _: MemberId, _: Class, _: Vec<RaftMessage>) -> Result<()> {
            Err(Status::invalid_argument("not a message"))
        }
    }

    #[tokio::test]
    async fn malformed_requests_are_counted() {
        let mut config = TransportConfig::new("test", 1);
        config.insecure = true;
        let network = Network::new().custom(|_, _| Channel::new(Router::new()));
        let transport = Transport::new(config, network).unwrap();
        transport.set_member(Member::new(2)).unwrap();
        let router = Router::new().add(transport.server(Arc::new(Strict)));
        let client = RaftClient::new(Channel::new(Memory::new(router)))
            .with(CallOptions::new().metadata(INSECURE_SENDER, "2"));
        let cx = Context::background();
        let check = |status: Status, code, count| {
            assert_eq!(status.code(), code, "{status}");
            let metrics = transport.metrics();
            let line = format!("{{reason=\"malformed\"}} {count}\n");
            assert!(metrics.contains(&line), "{metrics}");
        };
        let request = RaftRequest {
            cluster: "test".to_owned(),
            target: 1,
            ..RaftRequest::default()
        };
        let batches = || {
            Streaming::from_iter([MessageBatch {
                cluster: "test".to_owned(),
                target: 1,
                sequence: 1,
                messages: vec![RaftMessage::default()],
            }])
        };

        let failed = client.heartbeat(&cx, request.clone()).await;
        check(failed.unwrap_err(), Code::Unavailable, 0);
        check(
            client.vote(&cx, request).await.unwrap_err(),
            Code::InvalidArgument,
            1,
        );
        let mut receipts = client.append(&cx, batches()).await.unwrap();
        check(
            receipts.next().await.unwrap().unwrap_err(),
            Code::InvalidArgument,
            2,
        );
        let mut receipts = client.election_messages(&cx, batches()).await.unwrap();
        check(
            receipts.next().await.unwrap().unwrap_err(),
            Code::InvalidArgument,
            3,
        );
        let upload = client.snapshot(&cx, Streaming::from_iter([])).await;
        check(upload.unwrap_err(), Code::InvalidArgument, 4);
    }
}
