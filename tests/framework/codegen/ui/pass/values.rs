//! Arguments and results that are not messages.

use std::collections::{BTreeMap, HashMap};

use blixard_rpc::{Context as Cx, Result, iroh_service, message};

#[message]
#[derive(Clone, Debug, PartialEq)]
struct Note {
    id: NoteId,
    title: String,
}

/// A struct around one value, which can be the key of a map.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct NoteId(u64);

#[message]
#[derive(Clone, Copy, Debug, PartialEq)]
enum Order {
    Newest,
    Oldest,
    #[unknown]
    Other(i32),
}

#[iroh_service]
trait Notes {
    async fn list(&self, order: Order) -> Result<Vec<Note>>;
    async fn find(&self, id: NoteId) -> Result<Option<Note>>;
    async fn put(&self, notes: Vec<Note>) -> Result<HashMap<NoteId, Note>>;
    async fn count(&self, by: Option<NoteId>) -> Result<usize>;
    async fn order(&self) -> Result<Order>;
    async fn titles(&self, request: BTreeMap<String, u32>) -> Result<BTreeMap<String, u32>>;
}

struct Mine;

impl Notes for Mine {
    async fn list(&self, order: Order) -> Result<Vec<Note>> {
        let title = format!("{order:?}");
        Ok(vec![Note { id: NoteId(7), title }])
    }
    async fn find(&self, _: NoteId) -> Result<Option<Note>> {
        Ok(None)
    }
    async fn put(&self, notes: Vec<Note>) -> Result<HashMap<NoteId, Note>> {
        Ok(notes.into_iter().map(|note| (note.id, note)).collect())
    }
    async fn count(&self, by: Option<NoteId>) -> Result<usize> {
        Ok(by.map_or(0, |id| id.0 as usize))
    }
    async fn order(&self) -> Result<Order> {
        Ok(Order::Oldest)
    }
    async fn titles(&self, request: BTreeMap<String, u32>) -> Result<BTreeMap<String, u32>> {
        Ok(request)
    }
}

async fn count(notes: impl Notes) -> Result<usize> {
    notes.count(Some(NoteId(9))).await
}

#[cfg_attr(test, test)]
fn main() -> Result<()> {
    let _ = Cx::background();
    assert_eq!(blixard_rpc::block_on(count(std::sync::Arc::new(Mine)))?, 9);
    let client = NotesClient::new(NotesServer::new(Mine));
    blixard_rpc::block_on(async {
        let notes = client.list(Order::Newest).await?;
        assert_eq!(notes[0].title, "Newest");
        assert_eq!(client.find(NoteId(1)).await?, None);
        assert_eq!(client.put(notes.clone()).await?[&NoteId(7)], notes[0]);
        assert_eq!(client.count(Some(NoteId(3))).await?, 3);
        assert_eq!(client.order().await?, Order::Oldest);
        let titles = BTreeMap::from([("a".to_owned(), 1)]);
        assert_eq!(client.titles(titles.clone()).await?, titles);
        Ok(())
    })
}
