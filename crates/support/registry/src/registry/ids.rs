//! Allocates schema ids. Invariant: an id that a schema has had is never allocated again.
//!
//! A new id is one above the highest so far. An import can take the highest possible id. Then an operator names a free id, and
//! allocation continues from there, skipping the ids that are in use or retired.

use std::collections::BTreeSet;

use super::Registry;
use crate::error::{Error, Result};
use crate::topic_records::{Change, FAILOVER, Key, LAST_ID, NEXT_ID, RESTORE, RETIRED_ID};

/// How many ids are skipped after a restore or a failover: records and running producers may have some that the topic lacks.
const LOSS_MARGIN: i32 = 10_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Ids {
    pub(super) highest: i32,
    /// Where allocation continues once `highest` is the maximum.
    next: Option<i32>,
    /// The ids of permanently deleted versions.
    retired: BTreeSet<i32>,
    restore: Loss,
    failover: Loss,
}

/// A kind of event in which the topic may have lost its last records.
#[derive(Clone, Debug, Default)]
struct Loss {
    /// The id of the latest event of this kind.
    latest: Option<String>,
    /// The id of the last event after which schema ids were skipped.
    skipped_after: Option<String>,
}

impl Ids {
    /// Applies a `NOOP` record with this subject.
    pub(super) fn apply(&mut self, subject: &str, value: &str) -> serde_json::Result<()> {
        match subject {
            LAST_ID => self.highest = self.highest.max(serde_json::from_str(value)?),
            NEXT_ID => self.next = Some(serde_json::from_str(value)?),
            RESTORE => self.restore.skipped_after = Some(serde_json::from_str(value)?),
            FAILOVER => self.failover.skipped_after = Some(serde_json::from_str(value)?),
            _ if subject.starts_with(RETIRED_ID) => _ = self.retired.insert(serde_json::from_str(value)?),
            _ => {}
        }
        Ok(())
    }
}

fn record(subject: impl Into<String>, id: i32) -> Change {
    Change::new(Key::Noop { subject: Some(subject.into()), magic: 0 }, &id)
}

impl Registry {
    pub(crate) fn set_restore(&mut self, id: String) {
        self.ids.restore.latest = Some(id);
    }

    pub(crate) fn set_failover(&mut self, id: String) {
        self.ids.failover.latest = Some(id);
    }

    /// Returns an unused id, and the record that reserves the id if the schema's own record does not.
    pub(super) fn allocate_id(&self) -> Result<(i32, Option<Change>)> {
        // After a restore or a failover the topic may lack ids that are in use, so `LOSS_MARGIN` ids are skipped, once
        // for each such event. The returned record notes that the skip has happened.
        for (subject, loss) in [(RESTORE, &self.ids.restore), (FAILOVER, &self.ids.failover)] {
            if loss.latest != loss.skipped_after
                && let Some(latest) = &loss.latest
                && let Some(id) = self.ids.highest.checked_add(LOSS_MARGIN + 1)
            {
                return Ok((
                    id,
                    Some(Change::new(Key::Noop { subject: Some(subject.into()), magic: 0 }, latest)),
                ));
            }
        }

        if let Some(id) = self.ids.highest.checked_add(1) {
            return Ok((id, None));
        }

        // The highest possible id is taken, so search from where an operator has let allocation continue.
        let is_free = |id: &i32| !self.ids.retired.contains(id) && self.stored(*id, "").is_err();
        let id = (self.ids.next.unwrap_or(i32::MAX)..i32::MAX).find(is_free).ok_or_else(|| {
            Error::new(
                42205,
                format!(
                    "No schema id is left, because the id {} has been used. An operator can continue at a free id with \
                     PUT /schemas/next-id.",
                    i32::MAX
                ),
            )
        })?;

        // This id is not above the highest, so the schema's own record would not move the allocation on. A record of
        // its own does.
        Ok((id, Some(record(NEXT_ID, id + 1))))
    }

    /// Returns the record with which allocation continues at `id`.
    pub(crate) fn continue_ids_at(&self, id: i32) -> Result<Change> {
        self.check_writable(None)?;
        match self.allocate_id() {
            Ok((next, _)) => {
                Err(Error::new(42205, format!("Schema ids are not exhausted: the next is {next}.")))
            }
            Err(_) => Ok(record(NEXT_ID, id)),
        }
    }

    /// Returns the records that keep these ids from being allocated after their schemas are compacted away.
    pub(super) fn retire_ids(&self, ids: impl IntoIterator<Item = i32>) -> Vec<Change> {
        let retired = ids.into_iter().map(|id| record(format!("{RETIRED_ID}{id}"), id));
        retired.chain([record(LAST_ID, self.ids.highest)]).collect()
    }
}

#[cfg(test)]
mod tests {
    use schema::Definition;

    use super::*;

    fn fixed(size: usize) -> Definition {
        Definition {
            schema: format!(r#"{{"type":"fixed","name":"F","size":{size}}}"#),
            ..Definition::default()
        }
    }

    fn apply(registry: &mut Registry, changes: Vec<Change>) {
        changes.into_iter().for_each(|Change { key, value }| registry.apply(key, value.as_deref()).unwrap());
    }

    fn purge(registry: &mut Registry, subject: &str) {
        for permanent in [false, true] {
            let changes = registry.delete_subject(subject, permanent).unwrap().1;
            apply(registry, changes);
        }
    }

    #[test]
    fn ids_are_skipped_once_after_each_restore() {
        let mut registry = Registry::default();
        for (size, restore, id) in [(1, "a", 10_001), (2, "a", 10_002), (3, "b", 20_003)] {
            registry.set_restore(restore.to_owned());
            assert_eq!(registry.add(&format!("s{size}"), &fixed(size), None), Ok(id));
        }
    }

    #[test]
    fn exhausted_ids_are_not_reused_and_continue_where_the_operator_says() {
        let mut registry = Registry::default();
        assert_eq!([1, 2].map(|size| registry.add(&format!("s{size}"), &fixed(size), None)), [Ok(1), Ok(2)]);
        assert!(registry.continue_ids_at(1).is_err());
        purge(&mut registry, "s2");
        registry.add("imported", &fixed(3), Some(i32::MAX)).unwrap();
        purge(&mut registry, "imported");
        assert!(registry.add("a", &fixed(4), None).unwrap_err().message.contains("PUT /schemas/next-id"));
        assert_eq!(registry.add("same", &fixed(1), None), Ok(1));

        let change = registry.continue_ids_at(1).unwrap();
        apply(&mut registry, vec![change]);
        assert_eq!(registry.add("a", &fixed(4), None), Ok(3));
        purge(&mut registry, "a");
        registry.add("imported", &fixed(5), Some(4)).unwrap();
        assert_eq!(registry.add("a", &fixed(6), None), Ok(5));
    }
}
