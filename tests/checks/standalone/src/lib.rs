//! A crate as users write it: a service with its own messages and errors, called in memory and over iroh. The only dependency is blixard-rpc,
//! because the code that the macros generate needs no other dependencies.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use blixard_rpc::{Context, RpcError, Status, Streaming, iroh_service, message};

/// Item in the store.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// Name of the item.
    pub name: String,
    /// Kind of the item.
    pub kind: Kind,
    /// Picture of the item.
    pub picture: Option<Vec<u8>>,
    /// Additional labels.
    pub labels: BTreeMap<String, String>,
    /// Shelf life.
    #[tag(9)]
    pub keeps: Duration,
}

/// Kind of an item.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Kind that was not specified.
    Unspecified,
    /// Food.
    Food,
    /// Tool.
    Tool,
    /// Kind that only newer peers know.
    #[unknown]
    Other(i32),
}

/// Result of a search.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub enum Found {
    /// The store does not have the item.
    Nothing,
    /// The store has the item.
    Here(Item),
    /// The item is on another shelf.
    Elsewhere {
        /// Number of the shelf.
        shelf: u32,
    },
}

/// Error of a store.
#[derive(Clone, Debug, RpcError)]
#[rpc(package = "standalone.v1")]
pub enum StoreError {
    /// The store is full.
    #[rpc(code = "RESOURCE_EXHAUSTED", message = "all {places} places are taken")]
    Full {
        /// Capacity of the store.
        places: u32,
    },
    /// Any other error.
    #[rpc(status)]
    Other(Status),
}

/// Stores items.
#[iroh_service(package = "standalone.v1")]
pub trait Store {
    /// Adds an item, and returns the number of items.
    async fn put(&self, item: Item) -> Result<u32, StoreError>;
    /// Finds an item by its name.
    #[rpc(idempotent, deadline = "5s")]
    async fn find(&self, #[tag(1)] name: String, fold_case: bool) -> blixard_rpc::Result<Found>;
    /// Lists all items.
    async fn all(&self) -> blixard_rpc::Result<Streaming<Item>>;
    /// Adds several items, and returns the number of items.
    async fn fill(&self, items: Streaming<Item, StoreError>) -> Result<u32, StoreError>;
    /// Finds an item for each name.
    async fn look(
        &self,
        cx: &Context,
        names: Streaming<String>,
    ) -> blixard_rpc::Result<Streaming<Found>>;
    /// Removes all items.
    #[rpc(oneway)]
    async fn clear(&self);
}

/// Store with space for three items.
#[derive(Debug, Default)]
pub struct Shelf(Mutex<Vec<Item>>);

const PLACES: u32 = 3;

impl Shelf {
    fn items(&self) -> std::sync::MutexGuard<'_, Vec<Item>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn named(&self, name: &str, fold_case: bool) -> Found {
        let is_it =
            |item: &&Item| item.name == name || fold_case && item.name.eq_ignore_ascii_case(name);
        match self.items().iter().find(is_it) {
            Some(item) => Found::Here(item.clone()),
            None if name.starts_with("shelf ") => Found::Elsewhere { shelf: 7 },
            None => Found::Nothing,
        }
    }
}

impl Store for Shelf {
    async fn put(&self, item: Item) -> Result<u32, StoreError> {
        let mut items = self.items();
        if items.len() >= PLACES as usize {
            return Err(StoreError::Full { places: PLACES });
        }
        items.push(item);
        Ok(items.len() as u32)
    }

    async fn find(&self, name: String, fold_case: bool) -> blixard_rpc::Result<Found> {
        if name.is_empty() {
            return Err(Status::invalid_argument(
                "the name of an item cannot be empty",
            ));
        }
        Ok(self.named(&name, fold_case))
    }

    async fn all(&self) -> blixard_rpc::Result<Streaming<Item>> {
        Ok(Streaming::from_iter(self.items().clone()))
    }

    async fn fill(&self, mut items: Streaming<Item, StoreError>) -> Result<u32, StoreError> {
        let mut places = 0;
        while let Some(item) = items.next().await {
            places = self.put(item?).await?;
        }
        Ok(places)
    }

    async fn look(
        &self,
        cx: &Context,
        names: Streaming<String>,
    ) -> blixard_rpc::Result<Streaming<Found>> {
        if cx.metadata().get("hurry").is_some() {
            return Err(Status::unavailable("the search cannot be hurried"));
        }
        let mut found = Vec::new();
        for name in names.collect().await? {
            found.push(self.named(&name, false));
        }
        Ok(Streaming::from_iter(found))
    }

    async fn clear(&self) {
        self.items().clear();
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::Arc,
        task::{Context as TaskContext, Poll, Wake},
        thread::{self, Thread},
    };

    use blixard_rpc::{
        CallOptions, Channel, Code, Memory, Router, block_on,
        transport::iroh::{IrohConnector, IrohServer, SecretKey, bind, presets},
    };

    use super::*;

    fn item(name: &str) -> Item {
        Item {
            name: name.into(),
            kind: Kind::Tool,
            picture: Some(vec![0, 1, 2]),
            labels: [("made of".into(), "iron".into())].into(),
            keeps: Duration::from_millis(1500),
        }
    }

    fn router() -> Router {
        Router::new().add(StoreServer::new(Shelf::default()))
    }

    /// Calls all methods. `store` is the shelf itself or a client.
    async fn use_store(store: &impl Store, cx: &Context) {
        assert_eq!(store.put(item("hammer")).await.unwrap(), 1);
        let found = store.find("HAMMER".into(), true).await.unwrap();
        assert_eq!(found, Found::Here(item("hammer")));
        let status = store.find(String::new(), false).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);

        let more = ["saw", "file", "axe"].map(item);
        let full = store.fill(Streaming::from_iter(more)).await.unwrap_err();
        assert!(matches!(full, StoreError::Full { places: 3 }), "{full}");
        assert_eq!(full.to_string(), "all 3 places are taken");
        let all = store.all().await.unwrap().collect().await.unwrap();
        assert_eq!(all, ["hammer", "saw", "file"].map(item));

        let names = ["saw", "axe", "shelf 7"].map(String::from);
        let found = store.look(cx, Streaming::from_iter(names)).await.unwrap();
        let expected = [
            Found::Here(item("saw")),
            Found::Nothing,
            Found::Elsewhere { shelf: 7 },
        ];
        assert_eq!(found.collect().await.unwrap(), expected);

        store.clear().await;
        while store.find("saw".into(), false).await.unwrap() != Found::Nothing {
            yield_now().await;
        }
    }

    /// Lets other tasks of the thread run, because one-way calls complete in the background.
    async fn yield_now() {
        let mut yielded = false;
        std::future::poll_fn(|cx| {
            if std::mem::replace(&mut yielded, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    #[test]
    fn without_a_network() {
        let client = StoreClient::new(Channel::new(Memory::new(router())));
        block_on(async {
            let cx = Context::background();
            use_store(&Shelf::default(), &cx).await;
            use_store(&client, &cx).await;
            let hurried = client.with(CallOptions::new().metadata("hurry", "1"));
            let status = hurried.look(&cx, Streaming::empty()).await.unwrap_err();
            assert_eq!(status.code(), Code::Unavailable);
        });
    }

    /// In memory, handlers run inside the future of the caller, so any executor works.
    #[test]
    fn without_a_runtime() {
        struct Unpark(Thread);

        impl Wake for Unpark {
            fn wake(self: Arc<Self>) {
                self.0.unpark();
            }
        }

        let client = StoreClient::new(Memory::new(router()));
        let mut used = std::pin::pin!(async {
            assert_eq!(client.put(item("hammer")).await.unwrap(), 1);
            assert_eq!(
                client.all().await.unwrap().collect().await.unwrap().len(),
                1
            );
            client.clear().await;
            assert!(
                client
                    .all()
                    .await
                    .unwrap()
                    .collect()
                    .await
                    .unwrap()
                    .is_empty()
            );
        });
        let waker = Arc::new(Unpark(thread::current())).into();
        while used
            .as_mut()
            .poll(&mut TaskContext::from_waker(&waker))
            .is_pending()
        {
            thread::park();
        }
    }

    #[test]
    fn over_iroh() {
        block_on(async {
            let endpoint = bind(presets::Minimal, SecretKey::generate()).await.unwrap();
            let server = IrohServer::new(router().allow_everyone()).spawn(endpoint);
            let endpoint = bind(presets::Minimal, SecretKey::generate()).await.unwrap();
            let connection = IrohConnector::new(endpoint).dial(server.peer()).await;
            let client = StoreClient::new(Channel::new(connection.unwrap()));
            use_store(&client, &Context::with_deadline(Duration::from_secs(30))).await;
            server.shutdown(Duration::from_secs(1)).await;
        });
    }

    #[test]
    fn there_is_one_dependency() {
        let manifest = include_str!("../Cargo.toml");
        let dependencies: Vec<&str> = manifest
            .split("\n[")
            .filter(|section| section.contains("dependencies"))
            .flat_map(|section| section.lines().skip(1))
            .filter(|line| !line.is_empty())
            .collect();
        assert_eq!(dependencies, [r#"blixard-rpc = { path = "../../../rpc" }"#]);
    }
}
