//! The service of these tests: every shape of calls, and a message with every kind of field.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use blixard_rpc::{Context, Result, Status, Streaming, iroh_service, message, status::Detail};
use bytes::Bytes;
use tokio::sync::Notify;

/// An item in the depot.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Item {
    /// Name of the item. Some names select a special behaviour of the server.
    pub(crate) name: String,
    pub(crate) count: u32,
    pub(crate) weight: Option<f64>,
    pub(crate) data: Bytes,
    #[tag(9)]
    pub(crate) tags: Vec<String>,
    pub(crate) sizes: Vec<i64>,
    pub(crate) prices: HashMap<String, u64>,
    pub(crate) kind: Kind,
    pub(crate) state: Option<State>,
    pub(crate) inner: Option<Box<Self>>,
    pub(crate) lasts: Option<Duration>,
    pub(crate) since: Option<SystemTime>,
}

/// Material of an item.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Kind {
    #[default]
    Unsaid,
    Wood,
    DarkMetal = 7,
    #[unknown]
    Other(i32),
}

/// State of an item.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum State {
    OnShelf(u32),
    Sold {
        to: String,
        at: u64,
    },
    #[unknown]
    Unknown,
}

/// Summary of the received items.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Receipt {
    pub(crate) items: u32,
    pub(crate) names: Vec<String>,
}

/// Stores items.
#[iroh_service(package = "interop.v1")]
pub(crate) trait Depot {
    /// Returns the item unchanged, or acts as its name says.
    async fn keep(&self, cx: &Context, item: Item) -> Result<Item>;
    /// Returns the requested number of items of this name.
    async fn browse(&self, name: String, count: u32) -> Result<Streaming<Item>>;
    /// Counts the items and returns their names.
    async fn load(&self, items: Streaming<Item>) -> Result<Receipt>;
    /// Returns each item as it arrives, and fails at an item named "fail".
    async fn trade(&self, items: Streaming<Item>) -> Result<Streaming<Item>>;
    /// Records an item.
    #[rpc(oneway)]
    async fn note(&self, item: Item);
    /// Returns a text for a number. The request and the response have one field each.
    async fn spell(&self, number: u64) -> Result<String>;
}

/// Returns an item with a value in every field.
pub(crate) fn sample(name: &str) -> Item {
    Item {
        name: name.to_owned(),
        count: u32::MAX,
        weight: Some(-0.5),
        data: Bytes::from_static(&[0, 255]),
        tags: vec![String::new(), "Grüße".to_owned()],
        sizes: vec![i64::MIN, -1, 0, i64::MAX],
        prices: HashMap::from([("a".to_owned(), u64::MAX)]),
        kind: Kind::DarkMetal,
        state: Some(State::Sold {
            to: "Ada".to_owned(),
            at: 7,
        }),
        inner: Some(Box::default()),
        lasts: Some(Duration::from_millis(1500)),
        since: Some(SystemTime::UNIX_EPOCH + Duration::from_nanos(1)),
    }
}

/// Returns the error for an item named "fail".
pub(crate) fn failure() -> Status {
    let mut status = Status::failed_precondition("zu schwer: 100 %").with_detail(Detail {
        type_url: "type.googleapis.com/interop.v1.Receipt".to_owned(),
        value: Bytes::from_static(&[8, 3]),
    });
    let metadata = status.metadata_mut();
    metadata
        .append("why", "weight")
        .expect("the value is valid text");
    metadata
        .append_bin("why-bin", vec![1, 2])
        .expect("the key ends in -bin");
    status
}

/// Implements the service, and notifies the test of events.
#[derive(Debug, Default)]
pub(crate) struct Keeper {
    /// Notified when a call that never ends has started.
    pub(crate) waiting: Arc<Notify>,
    /// Notified when such a call is dropped.
    pub(crate) dropped: Arc<Notify>,
    /// Notified when an item was recorded.
    pub(crate) noted: Arc<Notify>,
}

/// Notifies the test when it is dropped.
struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Depot for Keeper {
    async fn keep(&self, cx: &Context, item: Item) -> Result<Item> {
        match &*item.name {
            "fail" => return Err(failure()),
            "panic" => panic!("as asked: this panic is part of a test"),
            "wait" => {
                let _guard = NotifyOnDrop(Arc::clone(&self.dropped));
                self.waiting.notify_one();
                std::future::pending().await
            }
            "metadata" => {
                let sent = cx.metadata();
                cx.set_header("head", sent.get("text").unwrap_or("none"))?;
                let bytes = sent.get_bin("data-bin").cloned().unwrap_or_default();
                cx.set_trailer_bin("tail-bin", bytes)?;
                cx.set_trailer("peer", cx.peer().to_string())?;
                let left = cx.remaining().unwrap_or_default();
                cx.set_trailer("seconds-left", left.as_secs().to_string())?;
            }
            _ => {}
        }
        Ok(item)
    }

    async fn browse(&self, name: String, count: u32) -> Result<Streaming<Item>> {
        Ok(Streaming::from_iter((0..count).map(move |count| Item {
            name: name.clone(),
            count,
            ..Item::default()
        })))
    }

    async fn load(&self, mut items: Streaming<Item>) -> Result<Receipt> {
        let mut receipt = Receipt::default();
        while let Some(item) = items.next().await {
            receipt.items += 1;
            receipt.names.push(item?.name);
        }
        Ok(receipt)
    }

    async fn trade(&self, mut items: Streaming<Item>) -> Result<Streaming<Item>> {
        let (sender, back) = Streaming::strict_channel(1);
        tokio::spawn(async move {
            while let Some(item) = items.next().await {
                match item {
                    Ok(item) if item.name == "fail" => return sender.fail(failure()).await,
                    Ok(item) => sender.send(item).await?,
                    Err(status) => return sender.fail(status).await,
                }
            }
            sender.finish();
            Ok(())
        });
        Ok(back)
    }

    async fn note(&self, _: Item) {
        self.noted.notify_one();
    }

    async fn spell(&self, number: u64) -> Result<String> {
        Ok(format!("number {number}"))
    }
}
