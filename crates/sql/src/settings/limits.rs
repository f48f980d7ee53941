//! The numeric properties that limit queries, each with its default and its least value.

use crate::budget;

/// The name of a property, its default, and its least valid value.
pub(crate) type Limit = (&'static str, u64, u64);

pub(crate) const MEMORY: Limit = ("ksql.query.pull.memory.bytes", 64 << 20, 64 << 10);
/// The bytes that queries may borrow beyond [`MEMORY`]. The program `ottla` derives this limit from the machine.
pub(crate) const SHARED_MEMORY: Limit = ("ksql.query.pull.shared.memory.bytes", 0, 0);
pub(crate) const SPILL: Limit = ("ksql.query.pull.spill.bytes", 10 << 30, 0);
pub(crate) const THREADS: Limit = ("ksql.query.pull.threads", 8, 1);
pub(crate) const CONCURRENCY: Limit = ("ksql.query.pull.max.concurrent.requests", 64, 1);
pub(crate) const TABLE_REPLICAS: Limit = ("ksql.query.pull.table.replicas", 2, 1);

pub(crate) const ROW_MEMORY: Limit = (budget::PROPERTY, budget::BYTES_DEFAULT as u64, 64 << 10);
pub(crate) const USER_PERSISTENT: Limit = ("ksql.user.max.persistent.queries", 20, 0);
pub(crate) const USER_CONCURRENCY: Limit = ("ksql.user.max.concurrent.queries", 16, 1);

/// The idle time in milliseconds after which EMIT FINAL closes windows although no records arrive. With 0, only
/// records advance its time.
pub(crate) const IDLE_TIMEOUT: Limit = ("ksql.query.emit.final.idle.timeout.ms", 0, 0);

/// How long a subscriber may leave its rows unread, in milliseconds.
pub(crate) const SUBSCRIBER_TIMEOUT: Limit = ("ksql.query.subscribe.timeout.ms", 300_000, 1);

pub(super) const ALL: [Limit; 11] = [
    SUBSCRIBER_TIMEOUT,
    IDLE_TIMEOUT,
    MEMORY,
    SHARED_MEMORY,
    SPILL,
    THREADS,
    CONCURRENCY,
    TABLE_REPLICAS,
    ROW_MEMORY,
    USER_PERSISTENT,
    USER_CONCURRENCY,
];
