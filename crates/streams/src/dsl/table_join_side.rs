//! One side of a primary-key join of tables.
//!
//! If both tables derive from one store, a single update of that store can change both. While the update is being
//! forwarded, a lookup in the other table may already show a change that has yet to reach the join. So a change can
//! wait: either for the other side's change, or until the store's node has forwarded the update to all nodes that can
//! reach the join.
//!
//! - If the join sends old values, every change waits, because a lookup cannot tell the other side's old row.
//! - Otherwise both changes have a result at once, as in Kafka Streams. Only a deletion that finds no other row waits: if that row
//!   was deleted too, the result needs a tombstone.
//!
//! Invariant: the old value of each result is the key's previous result (test `derived_tables`).

use std::sync::Arc;

use bytes::Bytes;

use super::table::Getter;
use crate::error::BoxError;
use crate::processor_node::{Context, DeferredChange, Flow, Node};
use crate::serdes::{SerdeRef, from_bytes, to_bytes};
use crate::task::Plan;

/// Joins the values of both sides. Returns `None` if the result has no row.
pub(super) type Join<L, R, J> = Arc<dyn Fn(Option<&L>, Option<&R>) -> Option<J> + Send + Sync>;

/// Serializes the values of a change that waits.
pub(super) struct ValueCodec<V> {
    pub(super) serde: SerdeRef<V>,
    pub(super) topic: Arc<str>,
}

impl<V> ValueCodec<V> {
    /// Serializes a row. The outer `None` means no row, and the inner one a row that serializes to null.
    fn write(&self, value: Option<&V>) -> Result<Option<Option<Bytes>>, BoxError> {
        value.map(|value| to_bytes(&*self.serde, &self.topic, Some(value))).transpose()
    }

    fn read(&self, row: &Option<Option<Bytes>>) -> Result<Option<V>, BoxError> {
        let Some(bytes) = row else { return Ok(None) };
        from_bytes(&*self.serde, &self.topic, bytes.as_ref())
    }
}

/// The node that receives one table's changes. `T` is this side's value, and `O` the other table's.
pub(super) struct Side<K, T, O, J> {
    pub(super) join: Join<T, O, J>,
    pub(super) other: Getter<K, O>,
    /// Whether there is no result without a row of the other table.
    pub(super) needs_other: bool,
    pub(super) sends_old_values: bool,
    pub(super) has_versioned_input: bool,
    pub(super) keys: SerdeRef<K>,
    /// The topic name passed to the key serde. Both sides use the same name, so that equal keys have equal bytes.
    pub(super) key_topic: Arc<str>,
    pub(super) values: ValueCodec<T>,
    pub(super) other_values: ValueCodec<O>,
    /// The nodes with a store that feed both sides, topmost first.
    pub(super) origins: Vec<usize>,
}

impl<K: 'static, T: 'static, O: 'static, J: 'static> Side<K, T, O, J> {
    /// Returns the topmost node with a store that feeds both sides and is forwarding an update right now.
    fn running_origin(&self, context: &Context<'_>) -> Option<usize> {
        self.origins.iter().copied().find(|origin| context.is_running(*origin))
    }

    /// Joins a change with the other table's current row.
    fn look_up(&mut self, context: &mut Context<'_>, key: &K, flow: &Flow<'_>) -> Result<(), BoxError> {
        let found = (self.other)(context, key, None)?;
        if found.is_none() && (self.needs_other || flow.value.is_none() && flow.old.is_none()) {
            if self.needs_other
                && !self.sends_old_values
                && flow.value.is_none()
                && let Some(origin) = self.running_origin(context)
            {
                return self.pair(context, origin, key, &flow.with_value(None::<&T>));
            }
            return Ok(());
        }

        let timestamp = found.as_ref().map_or(flow.timestamp, |(_, time)| flow.timestamp.max(*time));
        let other = found.as_ref().map(|(value, _)| value);
        self.emit(context, &flow.at(timestamp), other, other)
    }

    /// Forwards the join of a change with the other table's new row, and if needed the join of the old rows.
    fn emit(
        &self,
        context: &mut Context<'_>,
        flow: &Flow<'_>,
        other_new: Option<&O>,
        other_old: Option<&O>,
    ) -> Result<(), BoxError> {
        let new = (self.join)(flow.value::<T>(), other_new);
        let old = if self.sends_old_values { (self.join)(flow.old::<T>(), other_old) } else { None };
        context.forward(&flow.with_change(new.as_ref(), old.as_ref()))
    }

    /// Joins a change with the waiting change of the other side, or makes it wait. `origin` is the node that is
    /// forwarding the update.
    fn pair(
        &self,
        context: &mut Context<'_>,
        origin: usize,
        key: &K,
        flow: &Flow<'_>,
    ) -> Result<(), BoxError> {
        // A waiting change is found by its join, which the merge node stands for, and by its serialized key.
        let join = merge_node(context);
        let key = self.keys.serialize(&self.key_topic, key)?;

        let deferred = &mut context.state.deferred_changes;
        let waiting = deferred.iter().position(|change| change.join == join && change.key == key);
        let old = match waiting.map(|index| deferred.remove(index)) {
            Some(other) if other.side != context.node => {
                let new = self.other_values.read(&other.new)?;
                let old = self.other_values.read(&other.old)?;
                let timestamp = flow.timestamp.max(other.timestamp);
                return self.emit(context, &flow.at(timestamp), new.as_ref(), old.as_ref());
            }

            // A second change on the same side replaces the first, but keeps the first's old value.
            Some(earlier) => earlier.old,
            None => self.values.write(flow.old())?,
        };

        deferred.push(DeferredChange {
            origin,
            join,
            side: context.node,
            key,
            new: self.values.write(flow.value())?,
            old,
            is_latest: flow.is_latest,
            timestamp: flow.timestamp,
            headers: flow.headers.to_vec(),
        });
        Ok(())
    }
}

impl<K: 'static, T: 'static, O: 'static, J: 'static> Node for Side<K, T, O, J> {
    fn start(&mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
        self.origins = common_origins(context.plan, merge_node(context));
        Ok(())
    }

    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let Some(key) = flow.key::<K>() else {
            context.drop_record("it has no key");
            return Ok(());
        };
        if self.has_versioned_input && !flow.is_latest {
            context.drop_record("it is out of order in a versioned table");
            return Ok(());
        }

        match self.running_origin(context) {
            Some(origin) if self.sends_old_values => self.pair(context, origin, key, flow),
            _ => self.look_up(context, key, flow),
        }
    }

    fn resume(&mut self, context: &mut Context<'_>, change: &DeferredChange) -> Result<(), BoxError> {
        if !self.sends_old_values {
            return Ok(());
        }
        let key = self.keys.deserialize(&self.key_topic, &change.key)?;
        let new = self.values.read(&change.new)?;
        let old = self.values.read(&change.old)?;
        let flow = change.metadata().with_key(Some(&key)).with_change(new.as_ref(), old.as_ref());
        self.look_up(context, &key, &flow)
    }
}

/// Returns the node that merges both sides, which is the only child of a side.
fn merge_node(context: &Context<'_>) -> usize {
    context.plan.children[context.node][0]
}

/// Returns the processors with a store that are above both sides of a join. Nodes are in topological order.
fn common_origins(plan: &Plan, join: usize) -> Vec<usize> {
    let mut origins: Vec<usize> =
        (0..join).filter(|node| plan.sources[*node].is_none() && !plan.resources[*node].is_empty()).collect();
    for side in (0..join).filter(|node| plan.children[*node].contains(&join)) {
        let mut reaches_side = vec![false; plan.children.len()];
        reaches_side[side] = true;
        for node in (0..side).rev() {
            reaches_side[node] = plan.children[node].iter().any(|child| reaches_side[*child]);
        }
        origins.retain(|node| reaches_side[*node]);
    }
    origins
}
