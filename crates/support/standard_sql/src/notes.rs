//! What the planning of a statement has assumed.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::sync::Mutex;

use crate::time_zone::TimeZone;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Note {
    /// The plan depends on the session's time zone. The user gets no message for this alone.
    UsesTimeZone,
    KeepsTimeZone,
    DaysOfFixedLength,
    RecordedTimeInUtc,
    RecordedTimeAsLocal,
    ArrayCastInUtc,
    KeysLeftOut,
}

/// The notices that the user should get about a statement. Clones share their contents.
#[derive(Clone, Debug, Default)]
pub struct Notes(Arc<Mutex<BTreeSet<Note>>>);

impl Notes {
    pub(crate) fn add(&self, note: Note) {
        self.0.lock().insert(note);
    }

    pub(crate) fn has(&self, note: Note) -> bool {
        self.0.lock().contains(&note)
    }

    /// Returns the text of each notice, for a session in this zone.
    pub fn messages(&self, zone: &TimeZone) -> Vec<String> {
        self.0.lock().iter().filter_map(|note| note.message(zone.name())).collect()
    }
}

impl Note {
    fn message(self, zone: &str) -> Option<String> {
        Some(match self {
            Self::UsesTimeZone => return None,
            Self::KeepsTimeZone => format!("It is computed in the time zone {zone}, for all its readers."),
            Self::DaysOfFixedLength => {
                format!("Beside now(), its days have 24 hours, also when the clocks of {zone} change.")
            }
            Self::RecordedTimeInUtc => format!(
                "The timestamps of records are taken as UTC, not as {zone}. To choose, use AT TIME ZONE."
            ),
            Self::RecordedTimeAsLocal => {
                "AT TIME ZONE takes a TIMESTAMP column for a time in that zone. If the column holds UTC, as a captured timestamptz \
                 does, write column::timestamptz AT TIME ZONE."
                    .to_owned()
            }
            Self::ArrayCastInUtc => format!(
                "An array is cast to or from timestamptz[] in UTC, not in {zone}. Use unnest, and cast its items."
            ),
            Self::KeysLeftOut => {
                "This query of the catalog is answered as if no table had a primary key.".to_owned()
            }
        })
    }
}
