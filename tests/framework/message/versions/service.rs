//! Two versions of a service with methods of every shape. The methods with `File` conflict, and those with `Note` agree.

use std::sync::{Arc, Mutex};

use blixard_rpc::{Code, Result, Router};

macro_rules! version {
    ($version:ident, File { $($file:tt)* }, Note { $($note:tt)* }) => {
        pub(super) mod $version {
            use blixard_rpc::{Context, Result, Streaming, iroh_service, message};

            #[message]
            #[derive(Clone, Debug, Default)]
            pub(crate) struct File { $($file)* }

            #[message]
            #[derive(Clone, Debug, Default)]
            pub(crate) struct Note { $($note)* }

            #[iroh_service(package = "versions.v1")]
            pub(crate) trait Store {
                async fn put(&self, file: File) -> Result<()>;
                async fn list(&self) -> Result<Streaming<File>>;
                async fn upload(&self, files: Streaming<File>) -> Result<()>;
                async fn sync(&self, files: Streaming<File>) -> Result<Streaming<File>>;
                #[rpc(oneway)]
                async fn touch(&self, file: File);
                async fn echo(&self, cx: &Context, note: Note) -> Result<Note>;
                async fn repeat(&self, note: Note) -> Result<Streaming<Note>>;
                async fn measure(&self, notes: Streaming<Note>) -> Result<u64>;
                async fn chat(&self, notes: Streaming<Note>) -> Result<Streaming<Note>>;
                #[rpc(oneway)]
                async fn tell(&self, note: Note);
                async fn ping(&self) -> Result<()> {
                    Ok(())
                }
            }

            impl Store for super::Handlers {
                async fn put(&self, _: File) -> Result<()> {
                    self.ran("put", ())
                }
                async fn list(&self) -> Result<Streaming<File>> {
                    self.ran("list", Streaming::from_iter([]))
                }
                async fn upload(&self, _: Streaming<File>) -> Result<()> {
                    self.ran("upload", ())
                }
                async fn sync(&self, files: Streaming<File>) -> Result<Streaming<File>> {
                    self.ran("sync", files)
                }
                async fn touch(&self, _: File) {
                    self.ran("touch", ()).unwrap();
                }
                async fn echo(&self, cx: &Context, note: Note) -> Result<Note> {
                    assert!(cx.metadata().iter().all(|(key, _)| !key.contains("schema")));
                    self.ran("echo", note)
                }
                async fn repeat(&self, note: Note) -> Result<Streaming<Note>> {
                    self.ran("repeat", Streaming::from_iter([note]))
                }
                async fn measure(&self, notes: Streaming<Note>) -> Result<u64> {
                    let notes = notes.collect().await?;
                    self.ran("measure", notes.iter().map(|it| it.text.len() as u64).sum())
                }
                async fn chat(&self, notes: Streaming<Note>) -> Result<Streaming<Note>> {
                    self.ran("chat", notes)
                }
                async fn tell(&self, _: Note) {
                    self.ran("tell", ()).unwrap();
                }
            }
        }
    };
}

version!(old, File { size: u64, age: u64 }, Note { pub(crate) text: String, pub(crate) count: u32 });
version!(new, File { age: u64, size: u64 }, Note { pub(crate) text: String, #[renamed_from("count")] pub(crate) total: u64, author: Option<String> });
// The same fingerprint as `old`, so that postcard would be chosen.
version!(swapped, File { age: u64, size: u64 }, Note { pub(crate) text: String, #[renamed_from("count")] pub(crate) total: u32 });

/// Records the handlers that have run.
#[derive(Clone, Default)]
pub(super) struct Handlers(Arc<Mutex<Vec<&'static str>>>);

impl Handlers {
    fn ran<T>(&self, method: &'static str, answer: T) -> Result<T> {
        self.0.lock().unwrap().push(method);
        Ok(answer)
    }

    pub(super) fn take(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    pub(super) fn of_old(&self) -> Router {
        old::StoreServer::new(self.clone()).into()
    }

    pub(super) fn of_new(&self) -> Router {
        new::StoreServer::new(self.clone()).into()
    }

    pub(super) fn of_swapped(&self) -> Router {
        swapped::StoreServer::new(self.clone()).into()
    }
}

/// Checks that a call was refused with both declarations of `File.age` and the remedy.
#[track_caller]
pub(super) fn assert_refused<T>(outcome: Result<T>) {
    let status = outcome.map(drop).unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    let parts = [
        "the client has `File.age: uint64 = 2`",
        "the server has `File.age: uint64 = 1`",
        "`#[tag(n)]`",
    ];
    assert!(
        parts.iter().all(|it| status.message().contains(it)),
        "{status}"
    );
}
