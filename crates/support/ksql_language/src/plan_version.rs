//! The versions of the planning rules, and the rules that each introduced.
//!
//! A persistent query keeps the version that it was created with, because its state was built by those rules. A change that
//! renames a store or an internal topic needs a new version and a rule here, and must leave the older behavior in place.

/// A version of the planning rules. The type has no order, so that the planner asks for a rule by name instead of
/// comparing versions.
#[derive(Clone, Copy, Debug)]
pub struct PlanVersion(pub u32);

impl PlanVersion {
    /// The version of new queries.
    pub const LATEST: Self = Self(6);
}

macro_rules! rules {
    ($($(#[$doc:meta])* $rule:ident since $version:literal;)*) => {
        impl PlanVersion {$(
            $(#[$doc])*
            pub const fn $rule(self) -> bool {
                self.0 >= $version
            }
        )*}
    };
}

rules! {
    /// Every input of a store is repartitioned. Before, keys had to be where the default partitioner puts them.
    repartitions_store_inputs since 2;
    /// Logic is three-valued, and integers do not wrap around.
    has_standard_operators since 2;
    /// STDDEV_SAMP is not the variance, and a statistic of too few values is null instead of 0.
    has_standard_statistics since 2;
    /// A group without rows is deleted.
    deletes_empty_groups since 2;
    /// Each aggregation of a query has a store of its own name.
    numbers_aggregate_stores since 2;
    /// The result of an inner foreign-key join has a store.
    stores_foreign_key_joins since 2;
    /// A key column that an outer join left null matches nothing in the next join.
    checks_optional_join_keys since 2;
    /// A failure to look up a subject's latest schema fails the statement.
    requires_latest_schema since 2;

    /// Sums and statistics of doubles over tables, and all correlations, have an exact state.
    has_exact_sums since 3;
    /// A repartition can order a key's updates across partitions, or gather all records in one.
    routes_repartitions since 3;
    /// EMIT FINAL and outer stream joins keep their state in one partition, and such joins have a default grace.
    waits_in_one_partition since 3;
    /// Both zeros, and all NaNs, are one key.
    normalizes_keys since 3;
    /// A column that an outer join can leave null does not stand for the key.
    tracks_optional_keys since 3;
    /// Invalid durations and mismatched windows are refused.
    validates_windows since 3;
    /// A query that keeps the first row of each key does not store it twice.
    skips_first_rows_store since 3;

    /// An overflow in a join condition or a foreign key is an error.
    checks_join_overflow since 4;
    /// The window of a stream join allows for the time spread of earlier joins.
    widens_join_windows since 4;
    /// The result of a foreign-key join counts as unordered.
    has_unordered_foreign_key_joins since 4;
    /// Updates from different partitions are ordered by record timestamp instead of event time.
    orders_updates_by_timestamp since 4;
    /// EARLIEST_BY_OFFSET and LATEST_BY_OFFSET keep the order of rows when sessions merge.
    orders_session_rows since 4;
    /// A table's keys stay in their partitions when its topic gets more partitions.
    pins_table_partitions since 4;
    /// A table skips a key with a null that its format cannot write.
    skips_lost_null_keys since 4;

    /// The rows of sessions are numbered from a store, not from the clock.
    stores_sequence_numbers since 5;
    /// COUNT_DISTINCT has a store with an entry for each value.
    stores_distinct_values since 6;
    /// MIN and MAX over a table have a store with an entry for each value.
    stores_extremes since 6;
    /// EMIT FINAL can close its windows while no records arrive.
    has_idle_timeout since 6;
    /// ROW_NUMBER does not repartition a stream that is in the partitions of its PARTITION BY.
    ranks_in_place since 6;
    /// ROW_NUMBER stores its rows one by one, with the columns that its subquery selects.
    stores_ranked_rows since 6;
    /// GROUP BY and ROW_NUMBER do not repartition for a key that only gets more columns.
    extends_keys_in_place since 6;
    /// The sides of a join may differ in their partition counts.
    joins_any_partition_counts since 6;
    /// A key that the inherited KAFKA format cannot hold is written as JSON.
    falls_back_to_json_keys since 6;
}
