//! How far a connector has written each Kafka partition to a table.
//!
//! The table property `ottla.offsets.CONNECTOR` has the offsets, and the snapshot that they describe:
//! `{"snapshot": 7, "sequence": 2, "offsets": {"TOPIC:PARTITION": [NEXT, "CLUSTER_ID/TOPIC_ID"]}}`. Properties survive the expiry of snapshots,
//! but they do not roll back, so each snapshot's summary has its offsets too.
//!
//! Format 1 has a property `ottla.offsets.CONNECTOR.TOPIC.PARTITION` for each partition, with `NEXT@NEWEST_TIMESTAMP`.
//! Such a property applies to a partition that the newer property lacks.

use std::collections::{BTreeMap, HashSet};

use client::TopicPartition;
use connect::{Error, Result, TopicIdentity};
use serde_json::{Value as Json, json};

use super::catalog::{Catalog, Loaded};
use super::history::{History, OFFSETS_PREFIX};
use super::snapshot::unchanged;

/// The next offset and the topic's identity, by `TOPIC:PARTITION`. The identity is missing if a user has set the
/// offset.
type Entries = BTreeMap<String, (i64, Option<String>)>;

/// How far one Kafka partition has been written to a table.
#[derive(Clone, Copy, Default)]
pub(super) struct Written {
    pub(super) next: i64,
    /// The newest timestamp so far, in format 1. A newer record below `next` shows that its topic was recreated.
    pub(super) newest: Option<i64>,
}

pub(super) struct Offsets {
    pub(super) property: String,
    entries: Entries,
    /// The offsets that are stored in format 1, by `TOPIC:PARTITION`.
    format_1: BTreeMap<String, Written>,
    /// Whether the table no longer has the snapshot that `entries` describe.
    is_rolled_back: bool,
    /// After a rollback, the offsets of the table's current content, if its snapshots show them.
    restored: Option<Entries>,
    /// Whether nothing was committed since the offsets were adjusted to a rollback. A repeated reset must not write the table's records again.
    is_recovering: bool,
    /// The field ids of the id columns, if those were taken from the records' keys.
    pub(super) key_columns: Option<Vec<i32>>,
    /// Whether a record's key has differed from its row's id, so that tombstones cannot find their rows.
    pub(super) has_other_keys: bool,
}

fn key(partition: &TopicPartition) -> String {
    format!("{}:{}", partition.topic, partition.partition)
}

fn malformed_property(name: &str) -> Error {
    Error::fatal(format!("the table property {name} is malformed"))
}

/// Reads the offsets of format 1, from the table properties named `PROPERTY.TOPIC.PARTITION`.
fn read_format_1(metadata: &Json, property: &str) -> Result<BTreeMap<String, Written>> {
    let mut offsets = BTreeMap::new();
    for (name, value) in metadata["properties"].as_object().into_iter().flatten() {
        let partition = name.strip_prefix(property).and_then(|rest| rest.strip_prefix('.')?.rsplit_once('.'));
        let Some((topic, index)) = partition else { continue };
        // A JSON object holds the offsets of another connector, whose name begins with this connector's.
        let Some(text) = value.as_str().filter(|text| !text.starts_with('{')) else { continue };

        let written = text.split_once('@').and_then(|(next, newest)| {
            Some(Written { next: next.parse().ok()?, newest: Some(newest.parse().ok()?) })
        });
        offsets.insert(format!("{topic}:{index}"), written.ok_or_else(|| malformed_property(name))?);
    }
    Ok(offsets)
}

/// Returns the offsets of the table's current rows, if its snapshots show them.
fn of_current_rows(history: &History, property: &str, has_format_1: bool) -> Result<Option<Entries>> {
    let is_empty = history.current.as_ref().is_some_and(|current| current.summary()["total-records"] == "0");
    if is_empty && !has_format_1 {
        return Ok(Some(Entries::new()));
    }

    let lineage: HashSet<_> = history.lineage().map(|link| link.id).collect();
    let newest = history.newest(|snapshot| {
        lineage.contains(&snapshot.snapshot_id) && snapshot.summary()[property].is_string()
    })?;
    if let Some(snapshot) = newest {
        return Ok(snapshot.summary()[property].as_str().and_then(|text| serde_json::from_str(text).ok()));
    }

    // Some tools clear the parent's id when they expire it, so only a table's first snapshot is certainly a root.
    let is_complete = history.lineage().last().is_none_or(|oldest| oldest.sequence <= 1);
    Ok((is_complete && !has_format_1).then(Entries::new))
}

impl Offsets {
    pub(super) fn of_all_connectors(table: &Loaded) -> Result<Vec<Self>> {
        let properties = table.metadata["properties"].as_object().into_iter().flatten();
        properties
            .filter(|(_, value)| value.as_str().is_some_and(|text| text.starts_with('{')))
            .filter_map(|(name, _)| name.strip_prefix(OFFSETS_PREFIX))
            .map(|connector| Self::read(table, connector))
            .collect()
    }

    /// Reads a connector's offsets from the table's properties, and finds out whether the table was rolled back since.
    pub(super) fn read(table: &Loaded, connector: &str) -> Result<Self> {
        let Loaded { metadata, history, .. } = table;
        let property = format!("{OFFSETS_PREFIX}{connector}");

        let format_1 = read_format_1(metadata, &property)?;

        let stored = metadata["properties"][&property].as_str().unwrap_or(r#"{"offsets": {}}"#);
        let stored: Json = serde_json::from_str(stored).map_err(|_| malformed_property(&property))?;
        let mut entries =
            serde_json::from_value(stored["offsets"].clone()).map_err(|_| malformed_property(&property))?;

        // The snapshot that the offsets describe is missing from the lineage either because it has expired, or because
        // the table was rolled back. It has expired if it is older than the oldest snapshot left. Offsets without a
        // sequence number count as expired too, because `None` is less than any `Some`.
        let oldest = history.lineage().last().map_or(0, |oldest| oldest.sequence);
        let has_expired = stored["sequence"].as_i64() < Some(oldest);
        let is_rolled_back = !has_expired && !history.lineage().any(|link| stored["snapshot"] == link.id);

        // "Recovering" means that the offsets were adjusted to a rollback, and nothing was committed since. `restored`
        // has the offsets of the table's current rows, if its snapshots show them.
        let is_recovering = stored["recovering"] == true;
        let restored = if is_rolled_back || is_recovering {
            of_current_rows(history, &property, !format_1.is_empty())?
        } else {
            None
        };

        // The rollback may have been undone since the offsets were adjusted to it.
        if let Some(restored) = restored.clone().filter(|_| is_recovering && !is_rolled_back) {
            entries = restored;
        }

        Ok(Self {
            property,
            entries,
            format_1,
            is_rolled_back,
            restored,
            is_recovering,
            has_other_keys: stored["other_keys"] == true,
            key_columns: serde_json::from_value(stored["key"].clone()).ok(),
        })
    }

    /// Fails if the table has lost records that the connector has written.
    pub(super) fn check(&self) -> Result<()> {
        if !self.is_rolled_back {
            return Ok(());
        }
        let advice = match self.restored {
            Some(_) => {
                "reset its offsets: it then writes only what the table lacks. To continue without those records, set the offsets instead"
            }
            None => "set its offsets to the first records that the table lacks",
        };
        Err(Error::fatal(format!(
            "the table was rolled back, and has lost records of {:.500}. Stop the connector and {advice}",
            self.lost().join(", ")
        )))
    }

    /// Returns the keys of the partitions whose offsets a rollback has changed, or may have changed.
    fn lost(&self) -> Vec<&str> {
        let is_kept = |key: &String, next: i64| {
            self.restored
                .as_ref()
                .is_some_and(|all| all.get(key).map_or(0, |(restored, _)| *restored) == next)
        };
        self.entries
            .iter()
            .filter(|(key, (next, _))| !is_kept(key, *next))
            .map(|(key, _)| key.as_str())
            .collect()
    }

    /// Returns how far a partition has been written. Offsets that were stored for a topic of another identity do not
    /// count, because the topic was recreated since.
    pub(super) fn written(&self, partition: &TopicPartition, identity: &TopicIdentity) -> Written {
        match self.entries.get(&key(partition)) {
            Some((_, Some(other))) if !identity.is_same_log(&other.as_str().into()) => Written::default(),
            Some((next, _)) => Written { next: *next, newest: None },
            None => self.format_1.get(&key(partition)).copied().unwrap_or_default(),
        }
    }

    pub(super) fn identity(&self, topic: &str) -> Option<TopicIdentity> {
        let mut of_topic = self
            .entries
            .iter()
            .filter(|(key, _)| key.rsplit_once(':').is_some_and(|(name, _)| name == topic));
        of_topic.find_map(|(_, (_, identity))| identity.as_deref().map(TopicIdentity::from))
    }

    pub(super) fn advance(&mut self, partition: &TopicPartition, identity: &TopicIdentity, next: i64) {
        self.entries.insert(key(partition), (next, Some(identity.to_string())));
        self.is_recovering = false;
    }

    /// Records the id columns that the key has chosen. Fails if they differ from the earlier ones, because deletes
    /// would then miss the older rows.
    pub(super) fn keep_key_columns(&mut self, mut columns: Option<Vec<i32>>) -> Result<()> {
        if let Some(ids) = &mut columns {
            ids.sort_unstable();
        }
        if columns.is_some() && self.key_columns.is_some() && columns != self.key_columns {
            return Err(Error::fatal(
                "the records' key has other fields than before; set iceberg.tables.default-id-columns to columns that identify the older rows too",
            ));
        }
        self.key_columns = columns;
        Ok(())
    }

    /// Returns the entry for a snapshot's summary.
    pub(super) fn summary(&self) -> (String, String) {
        (self.property.clone(), json!(self.entries).to_string())
    }

    /// Returns the update that stores the offsets as those of this snapshot.
    pub(super) fn update(&self, snapshot: Option<i64>, sequence: Option<i64>) -> Json {
        let value = json!({"snapshot": snapshot, "sequence": sequence, "offsets": self.entries,
            "recovering": self.is_recovering, "key": self.key_columns, "other_keys": self.has_other_keys});
        json!({"action": "set-properties", "updates": {&self.property: value.to_string()}})
    }

    /// Applies a user's changes, or a reset for `None`.
    fn alter(&mut self, changes: Option<&BTreeMap<TopicPartition, Option<i64>>>) -> Result<()> {
        // A reset also forgets that keys have differed from their rows' ids. In an entry, a user's offset has no topic
        // identity, and a removed offset is 0.
        self.has_other_keys &= changes.is_some();
        let changed: Entries = match changes {
            Some(changes) => {
                changes.iter().map(|(partition, next)| (key(partition), (next.unwrap_or(0), None))).collect()
            }
            None => {
                self.entries.keys().chain(self.format_1.keys()).map(|key| (key.clone(), (0, None))).collect()
            }
        };

        // `lost` names the partitions whose offsets the rollback has changed, or may have. The user must cover them
        // all, or the records that the table has lost would not be read again.
        if let Some(missing) =
            self.lost().into_iter().find(|key| self.is_rolled_back && !changed.contains_key(*key))
        {
            return Err(Error::fatal(format!(
                "the rollback has also removed records of {missing}; set its offset too, or reset all"
            )));
        }

        // After a rollback, the offsets of the table's remaining content take the place of the user's.
        if let Some(restored) = self.restored.take().filter(|_| self.is_rolled_back) {
            (self.entries, self.is_recovering) = (restored, true);
            return Ok(());
        }

        // The offsets were already adjusted to a rollback. A repeated reset must not write the table's records again.
        if self.is_recovering && !self.is_rolled_back {
            return Ok(());
        }

        // A stored offset only moves back. If the user skips forward, the stored offset still marks what the table
        // has.
        for (key, entry) in changed {
            let current = self
                .entries
                .get(&key)
                .map(|(next, _)| *next)
                .or(self.format_1.get(&key).map(|written| written.next));
            if Some(entry.0) < current {
                self.entries.insert(key, entry);
            }
        }
        Ok(())
    }
}

/// Makes the tables agree with offsets that a user sets, or resets for `None`. After a rollback, the tables that were
/// not rolled back keep their offsets.
pub(super) async fn alter(
    catalog: &mut Catalog,
    tables: &[String],
    connector: &str,
    changes: Option<&BTreeMap<TopicPartition, Option<i64>>>,
) -> Result<()> {
    let mut found = Vec::new();
    for name in tables {
        let Some(loaded) = catalog.load_any_version(name).await? else { continue };
        let offsets = Offsets::read(&loaded, connector)?;
        if !offsets.entries.is_empty() || !offsets.format_1.is_empty() {
            found.push((name, loaded, offsets));
        }
    }

    // If a rollback affects any table, only the affected tables are changed. A table is recovering if its offsets were
    // adjusted to a rollback, and nothing was committed since.
    let is_affected = |offsets: &Offsets| offsets.is_rolled_back || offsets.is_recovering;
    let has_rollback = found.iter().any(|(.., offsets)| is_affected(offsets));
    found.retain(|(.., offsets)| is_affected(offsets) == has_rollback);

    // The changes are checked against every table before any table is changed.
    for (name, _, offsets) in &mut found {
        offsets.alter(changes).map_err(|error| error.within(name))?;
    }
    for (name, table, offsets) in found {
        let sequence = table.history.current.as_ref().map(|current| current.sequence_number);
        let update = offsets.update(table.history.current_id(), sequence);

        // The commit requires that the table still has the same snapshot, and returns false if it does not.
        if !catalog.commit(name, unchanged(&table).into(), json!([update])).await? {
            return Err(Error::retriable(format!("{name} has just changed; repeat the request")));
        }
    }
    Ok(())
}
