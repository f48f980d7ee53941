//! Global tables, which are fully replicated to every instance.

use std::fmt;
use std::sync::Arc;

use super::graph::{GraphNode, no_stores};
use super::stream::KStream;
use super::stream_table_join::JoinRow;
use super::table_store::TableSpec;
use crate::processor_node::step;
use crate::serdes::SerdeRef;
use crate::store::{Kind, Layout, StoreSpec};
use crate::topology::NodeFactory;

/// A table that is fully replicated to every instance. A stream can join it on any key derived from its
/// records, and need not be co-partitioned with it.
pub struct GlobalKTable<K, V> {
    spec: TableSpec<K, V>,
}

impl<K, V> Clone for GlobalKTable<K, V> {
    fn clone(&self) -> Self {
        Self { spec: self.spec.clone() }
    }
}

impl<K, V> fmt::Debug for GlobalKTable<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GlobalKTable").field(&self.spec.store.name).finish()
    }
}

impl<K, V> GlobalKTable<K, V> {
    pub(crate) fn new(store: String, keys: SerdeRef<K>, values: SerdeRef<V>) -> Self {
        let store = StoreSpec { name: store, layout: Layout::KeyValue, kind: Kind::Default, logged: false };
        Self { spec: TableSpec { store, keys, values } }
    }

    /// Returns the store name for interactive queries.
    pub fn store_name(&self) -> &str {
        &self.spec.store.name
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Inner join with a global table, on the key that `select` derives from each record.
    pub fn join_global<G: 'static, R: 'static, J: 'static>(
        &self,
        table: &GlobalKTable<G, R>,
        select: impl Fn(Option<&K>, &V) -> Option<G> + Send + Sync + 'static,
        join: impl Fn(&V, &R) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        self.join_globally(table, select, false, Arc::new(move |value, row| Some(join(value, row?))))
    }

    /// Left join with a global table, on the key that `select` derives from each record.
    pub fn left_join_global<G: 'static, R: 'static, J: 'static>(
        &self,
        table: &GlobalKTable<G, R>,
        select: impl Fn(Option<&K>, &V) -> Option<G> + Send + Sync + 'static,
        join: impl Fn(&V, Option<&R>) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        self.join_globally(table, select, true, Arc::new(move |value, row| Some(join(value, row))))
    }

    /// Adds the node that looks up each record in the global table's store. `select` gives the key to look up, and
    /// `is_left` selects a left join. `join` returns `None` if the record has no result.
    fn join_globally<G: 'static, R: 'static, J: 'static>(
        &self,
        table: &GlobalKTable<G, R>,
        select: impl Fn(Option<&K>, &V) -> Option<G> + Send + Sync + 'static,
        is_left: bool,
        join: JoinRow<V, R, J>,
    ) -> KStream<K, J> {
        let (spec, select) = (table.spec.clone(), Arc::new(select));
        let make: NodeFactory = Arc::new(move |setup| {
            let (rows, select, join) = (spec.open(setup)?, select.clone(), join.clone());
            Ok(step(move |context, flow| {
                let key = flow.value::<V>().map(|value| select(flow.key(), value));
                let (Some(value), Some(key)) = (flow.value::<V>(), key) else {
                    context.drop_record("it has no value");
                    return Ok(());
                };

                // The lookup's `None` asks for the latest value, not for a version at some time.
                let row = match &key {
                    Some(key) => rows.get(context, &rows.key(key)?, None)?,
                    None if is_left => None,
                    None => {
                        context.drop_record("its join key for the global table is null");
                        return Ok(());
                    }
                };

                let joined = join(value, row.as_ref().map(|(row, _)| row));
                joined.map_or(Ok(()), |joined| context.forward(&flow.with_value(Some(&joined))))
            }))
        });

        let mut graph = self.place.graph.lock();
        let name = graph.name(self.place.next.name.as_deref(), "KSTREAM-LEFTJOIN-");
        let mut node = GraphNode::processor(&name, make, no_stores(), Vec::new());

        // The flag tells a repartition upstream not to drop the records without a key.
        node.takes_null_keys = is_left;
        let node = graph.add_below(&[self.place.node], node);
        drop(graph);

        // The result keeps the key serde, and has no value serde yet.
        KStream::new(self.place.at(node, name), self.repartition_required, self.keys.clone(), None)
    }
}
