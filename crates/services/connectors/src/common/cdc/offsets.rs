//! Debezium's source offsets: the parts that do not depend on the database.

use connect::{Error, OffsetChanges, OffsetMap, Result};

/// The key of the source partition: `{"server": "shop"}`.
pub(crate) const SERVER: &str = "server";
/// The second key of the source partition for the position in a signal topic.
pub(crate) const SIGNAL_TOPIC: &str = "signal_topic";
/// The second key of the source partition for a table that `ottla connector snapshot` has named.
pub(crate) const SNAPSHOT_REQUEST: &str = "ottla.snapshot";

/// Checks the offsets that a user sets: each partition names a server, and `parse` accepts each offset.
pub(crate) fn check_offsets<T>(
    changes: &OffsetChanges,
    parse: impl Fn(&OffsetMap) -> Result<T>,
) -> Result<bool> {
    let OffsetChanges::Source(changes) = changes else { return Ok(false) };
    for (partition, offset) in changes {
        if !partition.contains_key(SERVER) {
            return Err(Error::fatal("Partition objects should contain the key 'server'"));
        }
        let is_position = !partition.contains_key(SIGNAL_TOPIC) && !partition.contains_key(SNAPSHOT_REQUEST);
        offset.as_ref().filter(|_| is_position).map(&parse).transpose()?;
    }
    Ok(true)
}

/// Returns whether an offset marks an incomplete snapshot, as Debezium stores it.
pub(crate) fn is_unfinished(offset: &OffsetMap) -> bool {
    let snapshot = offset.get("snapshot").is_some_and(|value| value != false && !value.is_null());
    let last = offset.get("last_snapshot_record").or_else(|| offset.get("snapshot_completed"));
    snapshot && last != Some(&serde_json::Value::Bool(true))
}
