//! [`Extensions`]: values that server middleware passes to a handler.

use std::{any::Any, fmt, sync::Arc};

/// Values that accompany a request within the process, at most one visible for each type. Transports do not send them.
#[derive(Clone, Default)]
pub(crate) struct Extensions(Option<Arc<Entry<dyn Extension>>>);

/// The value that was added last, and the values before it.
struct Entry<T: ?Sized> {
    before: Extensions,
    value: T,
}

trait Extension: Any + Send + Sync {
    #[cfg(feature = "grpc")]
    fn type_name(&self) -> &'static str {
        std::any::type_name::<Self>()
    }
}

impl<T: Any + Send + Sync> Extension for T {}

impl Extensions {
    pub(crate) const fn new() -> Self {
        Self(None)
    }

    /// Adds a value, which hides an earlier value of the same type.
    pub(crate) fn insert<T: Any + Send + Sync>(&mut self, value: T) {
        let before = std::mem::take(self);
        *self = Self(Some(Arc::new(Entry { value, before })));
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the types of the values, beginning with the last one.
    #[cfg(feature = "grpc")]
    pub(crate) fn type_names(&self) -> impl Iterator<Item = &'static str> {
        self.entries().map(|it| it.value.type_name())
    }

    pub(crate) fn get<T: Any>(&self) -> Option<&T> {
        self.entries()
            .find_map(|it| (&it.value as &dyn Any).downcast_ref())
    }

    fn entries(&self) -> impl Iterator<Item = &Entry<dyn Extension>> {
        std::iter::successors(self.0.as_deref(), |it| it.before.0.as_deref())
    }
}

impl fmt::Debug for Extensions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Extensions").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_value_of_each_type_is_visible() {
        let mut extensions = Extensions::new();
        assert_eq!(extensions.get::<u32>(), None);
        extensions.insert(1_u32);
        extensions.insert("text");
        let before = extensions.clone();
        extensions.insert(2_u32);
        assert_eq!(extensions.get(), Some(&2_u32));
        assert_eq!(extensions.get(), Some(&"text"));
        assert_eq!(before.get(), Some(&1_u32));
    }
}
