//! The source node of tables that are read from a topic or converted from a stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::graph::OwnStores;
use super::table::{Getter, TableNode, View};
use super::table_store::TableSpec;
use crate::processor_node::step;
use crate::serdes::SerdeRef;
use crate::store::Materialized;
use crate::store::versioned::Put;
use crate::topology::NodeFactory;

/// A table's source. Unless its store is named, it is materialized only if a downstream operator needs it.
pub(crate) struct TableSource<K, V> {
    spec: TableSpec<K, V>,
    materialized: Arc<AtomicBool>,
    sends_old_values: Arc<AtomicBool>,
}

impl<K: 'static, V: 'static> TableSource<K, V> {
    pub(crate) fn new(
        store: String,
        materialized: &Materialized,
        keys: SerdeRef<K>,
        values: SerdeRef<V>,
    ) -> Self {
        Self {
            spec: TableSpec::new(store, materialized, keys, values),
            materialized: Arc::new(AtomicBool::new(materialized.name.is_some())),
            sends_old_values: Arc::default(),
        }
    }

    pub(crate) fn materialize(&self) {
        self.materialized.store(true, Ordering::Relaxed);
    }

    /// Returns the table's stores, resolved at build time.
    pub(crate) fn specs(&self) -> OwnStores {
        let (store, materialized) = (self.spec.store.clone(), self.materialized.clone());
        Arc::new(move || materialized.load(Ordering::Relaxed).then(|| store.clone()).into_iter().collect())
    }

    /// Builds the node that writes each record to the table's store, if there is one, and forwards the change.
    pub(crate) fn make(&self) -> NodeFactory {
        let spec = self.spec.clone();
        let (materialized, old) = (self.materialized.clone(), self.sends_old_values.clone());
        Arc::new(move |setup| {
            let store = materialized.load(Ordering::Relaxed).then(|| spec.open(setup)).transpose()?;
            let sends_old_values = old.load(Ordering::Relaxed);
            Ok(step(move |context, flow| {
                let Some(key) = flow.key::<K>() else {
                    context.drop_record("it has no key");
                    return Ok(());
                };
                let value = flow.value::<V>();
                let Some(store) = &store else {
                    return context.forward(&flow.with_change(value, None));
                };

                let bytes = store.key(key)?;
                let old = if sends_old_values { store.get(context, &bytes, None)? } else { None };
                let put = store.put(context, &bytes, value, flow.timestamp)?;
                if put == Put::Expired {
                    return Ok(());
                }

                let mut change = flow.with_change(value, old.as_ref().map(|(old, _)| old));
                change.is_latest = put == Put::Latest;
                context.forward(&change)
            }))
        })
    }
}

impl<K: 'static, V: 'static> TableNode<K, V> for TableSource<K, V> {
    fn send_old_values(&self, force: bool) -> bool {
        if !force && !self.materialized.load(Ordering::Relaxed) {
            return false;
        }
        self.materialize();
        self.sends_old_values.store(true, Ordering::Relaxed);
        true
    }

    fn view(&self) -> View<K, V> {
        self.materialize();
        view_of(self.spec.clone())
    }
}

/// Returns a view that reads the table from its store.
pub(crate) fn view_of<K: 'static, V: 'static>(spec: TableSpec<K, V>) -> View<K, V> {
    View {
        stores: vec![spec.store.name.clone()],
        open: Arc::new(move |setup| {
            let store = spec.open(setup)?;
            let getter: Getter<K, V> = Box::new(move |context, key, as_of| {
                let key = store.key(key)?;
                store.get(context, &key, as_of)
            });
            Ok(getter)
        }),
    }
}
