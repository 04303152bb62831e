//! Selection of the images that are evicted from the cache, without access to files.

use std::time::SystemTime;

use blixard_rpc::{Result, Status};

use crate::image::validate::Word;

/// Image in the cache.
#[derive(Clone, Debug)]
pub(crate) struct Cached {
    pub(crate) hash: Word,
    /// Disk space of the image. For a running transfer, the space after the transfer.
    pub(crate) bytes: u64,
    /// Time at which the image was last used.
    pub(crate) used_at: SystemTime,
    /// Whether the image is in use or being transferred, and must not be evicted.
    pub(crate) stays: bool,
}

/// Limits of the disk space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// Maximum disk space for all fetched images.
    pub(crate) limit_bytes: u64,
    /// Free space of the disk, without the space that must stay free.
    pub(crate) free_bytes: u64,
}

/// Selects the images to evict, least recently used first, so that an image of `bytes` bytes fits. `on_disk` bytes of
/// this image are already stored.
///
/// # Errors
///
/// Returns an error if the image does not fit even after evicting all images that are not in use. No image is evicted
/// then.
pub(crate) fn evict(cached: &[Cached], room: Room, bytes: u64, on_disk: u64) -> Result<Vec<Word>> {
    let mut taken: u64 = cached.iter().map(|it| it.bytes).sum();
    let mut free = room.free_bytes;
    let missing = bytes.saturating_sub(on_disk);
    let mut going: Vec<&Cached> = cached.iter().filter(|it| !it.stays).collect();
    going.sort_by_key(|it| (it.used_at, it.hash));
    let mut evicted = Vec::new();
    let mut going = going.into_iter();
    loop {
        if taken.saturating_add(bytes) <= room.limit_bytes && missing <= free {
            return Ok(evicted);
        }
        let Some(next) = going.next() else { break };
        taken -= next.bytes;
        free = free.saturating_add(next.bytes);
        evicted.push(next.hash);
    }
    let stay = cached.iter().filter(|it| it.stays).count();
    Err(Status::resource_exhausted(
        if taken.saturating_add(bytes) > room.limit_bytes {
            format!(
                "the image has {bytes} bytes, but the cache has a limit of {}, of which {taken} are taken by {stay} images that are in use, being transferred, or the only verified copies: raise its limit, or remove images",
                room.limit_bytes
            )
        } else {
            format!(
                "the disk is full: the image needs {missing} more bytes, but at most {free} can be freed; make room, for example with `blixard trash purge`, nothing was changed"
            )
        },
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn cached(name: u8, bytes: u64, used: u64, stays: bool) -> Cached {
        Cached {
            hash: [name; 32],
            bytes,
            used_at: SystemTime::UNIX_EPOCH + Duration::from_secs(used),
            stays,
        }
    }

    fn check(limit: u64, free: u64, bytes: u64, on_disk: u64, expected: Option<&[u8]>) {
        let all = [
            cached(1, 10, 30, false),
            cached(2, 10, 10, false),
            cached(3, 10, 0, true),
            cached(4, 10, 20, false),
        ];
        let room = Room {
            limit_bytes: limit,
            free_bytes: free,
        };
        let evicted = evict(&all, room, bytes, on_disk);
        let evicted = evicted.map(|all| all.iter().map(|it| it[0]).collect::<Vec<_>>());
        match expected {
            Some(expected) => assert_eq!(evicted.unwrap(), expected),
            None => {
                let status = evicted.unwrap_err();
                assert_eq!(status.code(), blixard_rpc::Code::ResourceExhausted);
            }
        }
    }

    #[test]
    fn the_least_recently_used_go_first_and_what_is_in_use_never() {
        check(50, 100, 10, 0, Some(&[]));
        check(50, 100, 11, 0, Some(&[2]));
        check(50, 100, 25, 0, Some(&[2, 4]));
        check(50, 100, 40, 0, Some(&[2, 4, 1]));
        check(50, 100, 41, 0, None);
        check(u64::MAX, 5, 10, 0, Some(&[2]));
        check(u64::MAX, 5, 10, 5, Some(&[]));
        check(u64::MAX, 5, 36, 0, None);
        check(u64::MAX, 0, u64::MAX, 0, None);
    }
}
