//! What the planning of a statement has assumed.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::sync::Mutex;

use crate::time_zone::TimeZone;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Note {
    UsesTimeZone,
    KeepsTimeZone,
    DaysOfFixedLength,
    RecordedTimeInUtc,
    RecordedTimeAsLocal,
    ArrayCastInUtc,
    KeysLeftOut,
}

/// What the user should be told. Its clones share their contents.
#[derive(Clone, Debug, Default)]
pub struct Notes(Arc<Mutex<BTreeSet<Note>>>);

impl Notes {
    pub(crate) fn add(&self, note: Note) {
        self.0.lock().insert(note);
    }

    pub(crate) fn has(&self, note: Note) -> bool {
        self.0.lock().contains(&note)
    }

    /// The sentences for a session in this zone.
    pub fn messages(&self, zone: &TimeZone) -> Vec<String> {
        let zone = zone.name();
        let message = |note: &Note| {
            match note {
            Note::UsesTimeZone => None,
            Note::KeepsTimeZone => {
                Some(format!("It is computed in the time zone {zone}, for all its readers."))
            }
            Note::DaysOfFixedLength => {
                Some(format!("Beside now(), its days have 24 hours, also when the clocks of {zone} change."))
            }
            Note::RecordedTimeInUtc => Some(format!(
                "The timestamps of records are taken as UTC, not as {zone}. To choose, use AT TIME ZONE."
            )),
            Note::RecordedTimeAsLocal => Some(
                "AT TIME ZONE takes a TIMESTAMP column for a time in that zone. If the column holds UTC, as a captured timestamptz \
                 does, write column::timestamptz AT TIME ZONE."
                    .to_owned(),
            ),
            Note::ArrayCastInUtc => {
                Some(format!("An array is cast to or from timestamptz[] in UTC, not in {zone}. Use unnest, and cast its items."))
            }
            Note::KeysLeftOut => {
                Some("This query of the catalog is answered as if no table had a primary key.".to_owned())
            }
        }
        };
        self.0.lock().iter().filter_map(message).collect()
    }
}
