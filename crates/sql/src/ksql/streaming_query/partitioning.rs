//! The rules that bring the records of a key to its state.
//!
//! Invariant: state relies only on the query's own repartition topics, whose partitioner and partition count never change. Any
//! other topic can have producers with other partitioners, and can get more partitions. Plans of version 1 rely on such topics
//! instead; see [`placement`](super::placement).

use super::Planner;
use super::plan::{Node, Relation, Route};
use super::repartition::{NullKeys, rekeyed};
use crate::error::Result;
use crate::syntax::expression::Expression;

/// What is known about the partition that each record is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Partitioning {
    Unknown,
    /// Each record is in the partition of its key, in a repartition topic of this query.
    ByKey,
    /// Each record is in the partition of some columns of its key. That is enough for a store but not for a join, so
    /// no input of a join is partitioned this way.
    ByPartOfKey,
}

impl Planner<'_> {
    /// Whether the current SELECT may leave its records [`Partitioning::ByPartOfKey`].
    pub(super) fn extends_keys_in_place(&self) -> bool {
        self.joins_above == 0 && self.catalog.plan_version().extends_keys_in_place()
    }

    /// Repartitions records by their current key, unless they are already in that key's partition.
    pub(super) fn in_partition_of_key(&mut self, relation: Relation, route: Route) -> Relation {
        let route = if self.catalog.plan_version().routes_repartitions() { route } else { Route::ByKey };
        if relation.output.partitioning != Partitioning::Unknown && route != Route::OnePartition
            || !self.catalog.plan_version().repartitions_store_inputs()
        {
            return relation;
        }

        let name = self.next_name("Partition");
        let keys = relation.output.keys.iter().map(|key| relation.output.scope.shown(&key.candidates[0]));
        let detail = keys.collect::<Vec<_>>().join(", ");
        let mut relation = relation.then(|input| Node::Repartition(input, name, route));
        // A single partition counts as unknown, because a later join needs as many partitions as its other side has.
        relation.output.partitioning =
            if route == Route::OnePartition { Partitioning::Unknown } else { Partitioning::ByKey };
        relation.labeled("Repartition", detail)
    }

    /// Makes a table of the updates in a relation.
    pub(super) fn materialized(&mut self, mut updates: Relation, store: String, is_source: bool) -> Relation {
        // Two producers, or one before and after partitions were added, can write one key to two partitions.
        self.merges_partitions |= updates.output.partitioning == Partitioning::Unknown
            && self.catalog.plan_version().repartitions_store_inputs();
        updates =
            self.in_partition_of_key(updates, if is_source { Route::LatestUpdates } else { Route::ByKey });
        updates.then(|input| Node::Materialize(input, Some(store)))
    }

    /// Prepares a stream for an aggregate. The aggregate itself repartitions the stream if the stream gets a new key
    /// here.
    pub(super) fn keyed_for_grouping(&self, mut stream: Relation, groups: &[Expression]) -> Result<Relation> {
        let output = &stream.output;
        let is_key = output.has_keys(groups) && output.windowing.is_none();

        // An older plan groups by the existing key where the records are. Its source then reports keys that are in an
        // unexpected partition, and records with a null value, which the aggregate drops.
        if is_key && !self.catalog.plan_version().repartitions_store_inputs() {
            output.placement.iter().for_each(super::placement::Placement::group_in_place);
            stream.count_null_values();
            return Ok(stream);
        }

        // An outer join also passes on records without a key, and only the step that sets a new key counts those
        // records. `is_exact` says that no outer join can have left a key column null. If that step is left out,
        // `count_null_values` makes the source report the records with a null value, which the aggregate drops.
        let is_exact = output.keys.iter().all(|key| key.optional.is_empty());
        if is_key && is_exact && output.partitioning == Partitioning::ByKey {
            stream.count_null_values();
            return Ok(stream);
        }

        // If the groups include all key columns, the records of each group are already in one partition.
        let is_in_place = self.extends_keys_in_place()
            && is_exact
            && output.partitioning == Partitioning::ByKey
            && output.windowing.is_none()
            && !output.keys.is_empty()
            && output.keys.iter().all(|key| groups.iter().any(|group| key.is(group)));
        let mut keyed = rekeyed(stream, groups, NullKeys::Dropped, &self.guard)?;
        if is_in_place {
            keyed.output.partitioning = Partitioning::ByPartOfKey;
        }
        Ok(keyed)
    }

    /// Prepares one side of a join. `new_keys` is `None` if the side is joined by the key that it has.
    pub(super) fn keyed_for_join(
        &mut self,
        side: Relation,
        new_keys: Option<&[Expression]>,
        route: Route,
    ) -> Result<Relation> {
        let side = match new_keys {
            Some(keys) => rekeyed(side, keys, NullKeys::Removed, &self.guard)?,
            None => side,
        };
        Ok(self.in_partition_of_key(side, route))
    }
}
