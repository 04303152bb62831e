//! [`View`]: state that a transfer shares with its callers: the progress, the available pieces and additional
//! providers.

use std::sync::{Mutex, MutexGuard, PoisonError};

use iroh::EndpointAddr;
use tokio::sync::watch;

use super::pieces::{Bits, Pieces};
use crate::image::messages::Progress;

/// Maximum number of nodes that an image is fetched from at the same time.
pub(crate) const MAX_SOURCES: usize = 48;

/// State that a transfer shares with its callers.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) progress: watch::Sender<Progress>,
    parts: Mutex<Option<Parts>>,
    /// Providers that callers have named and the transfer has not contacted yet. `None` after the transfer has
    /// stopped contacting providers.
    named: Mutex<Option<Vec<EndpointAddr>>>,
    /// Notified whenever the parts change.
    news: watch::Sender<()>,
}

/// Pieces of an image that are available, and pieces that are being fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parts {
    pub(crate) pieces: Pieces,
    pub(crate) here: Bits,
    pub(crate) coming: Bits,
}

impl View {
    pub(crate) fn new(news: watch::Sender<()>) -> Self {
        Self {
            progress: watch::Sender::new(Progress::default()),
            parts: Mutex::new(None),
            named: Mutex::new(Some(Vec::new())),
            news,
        }
    }

    /// Returns the pieces of the image, or `None` as long as the size of the image is not known.
    pub(crate) fn parts(&self) -> Option<Parts> {
        lock(&self.parts).clone()
    }

    pub(crate) fn show(&self, parts: Parts) {
        let mut shown = lock(&self.parts);
        if shown.as_ref() != Some(&parts) {
            *shown = Some(parts);
            drop(shown);
            self.news.send_replace(());
        }
    }

    /// Adds providers of the image. Returns `false` if the transfer does not contact providers any more.
    pub(crate) fn name(&self, providers: &[EndpointAddr]) -> bool {
        let mut named = lock(&self.named);
        let Some(named) = &mut *named else {
            return false;
        };
        let places = MAX_SOURCES.saturating_sub(named.len());
        named.extend(providers.iter().take(places).cloned());
        true
    }

    /// Returns the providers that callers have named since the last call.
    pub(crate) fn named(&self) -> Vec<EndpointAddr> {
        let mut named = lock(&self.named);
        named.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Ends the list of providers, unless a caller has just named another one. Returns whether the list has ended.
    ///
    /// The check and the end happen under one lock. A provider is therefore either contacted, or `name` returns
    /// `false` and the caller starts its own transfer.
    pub(crate) fn is_over(&self) -> bool {
        let mut named = lock(&self.named);
        let is_over = named.as_ref().is_none_or(Vec::is_empty);
        if is_over {
            *named = None;
        }
        is_over
    }
}

impl Drop for View {
    fn drop(&mut self) {
        self.news.send_replace(());
    }
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}
