//! A set of futures that run within one task, in a deterministic order.

use std::collections::BTreeMap;
use std::pin::pin;

use futures_util::future::LocalBoxFuture;

pub(crate) struct Tasks<K>(BTreeMap<K, LocalBoxFuture<'static, ()>>);

impl<K> Default for Tasks<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Tasks<K> {
    /// Starts a task, unless one with this key is running.
    pub(crate) fn ensure(&mut self, key: K, start: impl FnOnce() -> LocalBoxFuture<'static, ()>) {
        self.0.entry(key).or_insert_with(start);
    }

    /// Cancels each task whose key `keep` rejects.
    pub(crate) fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        self.0.retain(|key, _| keep(key));
    }

    /// Runs the tasks until `future` completes.
    pub(crate) async fn run_until<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        std::future::poll_fn(|context| {
            self.0.retain(|_, task| task.as_mut().poll(context).is_pending());
            future.as_mut().poll(context)
        })
        .await
    }
}

/// Collects the values of each key.
pub(crate) fn grouped<K: Ord, V>(pairs: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, Vec<V>> {
    let mut groups = BTreeMap::<K, Vec<V>>::new();
    for (key, value) in pairs {
        groups.entry(key).or_default().push(value);
    }
    groups
}
