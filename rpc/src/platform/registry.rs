//! [`Registry`]: a map that only grows, and that is read without a lock.

use std::{
    hash::{BuildHasher as _, Hash},
    iter,
    sync::OnceLock,
};

use rustc_hash::FxBuildHasher;

/// A tree in which the bits of a key's hash select the branches. Peers must not be able to choose the keys.
pub(crate) struct Registry<K, V>(OnceLock<Box<Node<K, V>>>);

struct Node<K, V> {
    key: K,
    value: V,
    children: [Registry<K, V>; 4],
}

impl<K: Copy + Eq + Hash, V: Default> Registry<K, V> {
    /// Returns the value of a key. The first call for a key adds the default value.
    pub(crate) fn of(&self, key: K) -> &V {
        let (mut tree, mut hash) = (self, FxBuildHasher.hash_one(key));
        loop {
            let node = tree.0.get_or_init(|| {
                Box::new(Node {
                    key,
                    value: V::default(),
                    children: Default::default(),
                })
            });
            if node.key == key {
                return &node.value;
            }
            (tree, hash) = (&node.children[(hash % 4) as usize], hash.rotate_right(2));
        }
    }

    /// Returns all entries, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        let mut nodes = Vec::from_iter(self.0.get());
        iter::from_fn(move || {
            let node = nodes.pop()?;
            nodes.extend(node.children.iter().filter_map(|child| child.0.get()));
            Some((node.key, &node.value))
        })
    }
}

impl<K, V> Registry<K, V> {
    pub(crate) const fn new() -> Self {
        Self(OnceLock::new())
    }
}

impl<K, V> Default for Registry<K, V> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering::Relaxed},
        thread,
    };

    use super::*;

    #[test]
    fn threads_share_one_value_for_each_key() {
        let registry = Registry::<u32, AtomicUsize>::default();
        let count = || (0..5000).for_each(|key| _ = registry.of(key).fetch_add(1, Relaxed));
        thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(count)));
        let mut all: Vec<_> = registry
            .iter()
            .map(|(key, it)| (key, it.load(Relaxed)))
            .collect();
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter((0..5000).map(|key| (key, 4))));
    }
}
