//! [`Decoding`]: the memory of a decoded message.

use std::{cell::RefCell, mem::DropGuard};

use super::charge::Charge;
use crate::{
    encoding::{set_reserve, take_excess},
    message::Result,
};

/// Holds the memory that a decoded value needs beyond the length of its message, which is charged already.
///
/// Only the requests of a server are charged, to their caller.
#[derive(Debug, Default)]
pub(crate) struct Decoding {
    /// Boxed, because each call has this field and few need it.
    charge: Option<Box<Charge>>,
}

impl Decoding {
    /// Runs `decode` for a message of `len_bytes`, and stores the memory of the value in `self`, which must be empty. `payer` returns an
    /// empty charge if the message is a request.
    ///
    /// # Errors
    /// Returns the error of `decode`, or `RESOURCE_EXHAUSTED` if the caller has no room.
    #[inline(always)]
    pub(crate) fn track<T>(
        &mut self,
        len_bytes: usize,
        payer: impl FnOnce() -> Option<Charge>,
        decode: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        if len_bytes > SHORT_BYTES {
            return self.track_long(payer(), decode);
        }
        // A short message has few values, so it is charged afterwards. That keeps the cost of small calls low.
        take_excess();
        let mut decoded = decode();
        let excess_bytes = take_excess();
        if excess_bytes > 0
            && let Err(status) = self.add(excess_bytes, payer())
        {
            decoded = Err(status);
        }
        decoded
    }

    /// Charges further memory of the value.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the caller has no room.
    #[cold]
    pub(crate) fn add(&mut self, bytes: usize, payer: Option<Charge>) -> Result<()> {
        let Some(payer) = payer else { return Ok(()) };
        let charge = self.charge.get_or_insert_with(|| Box::new(payer));
        charge.set(charge.bytes().saturating_add(bytes))
    }

    fn track_long<T>(
        &mut self,
        payer: Option<Charge>,
        decode: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let Some(payer) = payer else {
            return decode();
        };
        take_excess();
        PAYER.set(Some(payer));
        // Lets the decoders on this thread charge the caller before they allocate. Dropping the guard ends that, also after a panic.
        set_reserve(Some(reserve));
        let _paying = DropGuard::new((), |()| {
            set_reserve(None);
            PAYER.set(None);
        });
        let decoded = decode()?;
        self.charge = settle()?;
        Ok(decoded)
    }
}

/// Messages up to this length have room for only a few hundred values.
const SHORT_BYTES: usize = 256;

thread_local! {
    /// The charge of the request that this thread decodes. Serde has no argument that could carry it.
    static PAYER: RefCell<Option<Charge>> = const { RefCell::new(None) };
}

/// Charges the caller whose request this thread decodes.
fn reserve(bytes: usize) -> Result<(), String> {
    PAYER.with_borrow_mut(|payer| match payer {
        Some(payer) => payer
            .set(payer.bytes().saturating_add(bytes))
            .map_err(|status| status.message().to_owned()),
        None => Ok(()),
    })
}

/// Returns the charge for the memory that the value really uses.
fn settle() -> Result<Option<Box<Charge>>> {
    let excess_bytes = take_excess();
    let Some(mut payer) = PAYER.take().filter(|_| excess_bytes > 0) else {
        return Ok(None);
    };
    payer.set(excess_bytes)?;
    Ok(Some(Box::new(payer)))
}
