//! A record that was acknowledged to a producer or returned to a consumer stays in the log, at its offset.
//!
//! With `flush.messages=1` it survives every crash. Otherwise it survives every process exit, and survives a
//! power loss if it was fsynced.

use std::collections::{BTreeMap, HashMap};

use super::Check;
use crate::event::{Ending, Event, LogState};
use crate::ledger::{Ledger, Place};
use crate::record::RecordId;

pub(super) struct AckedSurvives {
    durable: bool,
    life: u64,
    told: BTreeMap<Place, BTreeMap<i64, RecordId>>,
    /// The most destructive shutdown since the node last served.
    worst: Ending,
    /// For each log in a failed directory at that time: the most destructive shutdown since the log was last
    /// loaded.
    worst_away: HashMap<Place, Ending>,
    /// The fsynced end offset of each log when it was last loaded.
    durable_ends: HashMap<Place, i64>,
}

impl AckedSurvives {
    pub(super) fn new(durable: bool) -> Self {
        let (told, worst_away, durable_ends) = Default::default();
        Self { durable, life: 0, told, worst: Ending::Clean, worst_away, durable_ends }
    }

    fn tell(&mut self, place: &Place, offset: i64, record: RecordId) -> Result<(), String> {
        match self.told.entry(place.clone()).or_default().insert(offset, record) {
            Some(before) if before != record => {
                Err(format!("clients saw both {before} and {record} at offset {offset} of {place}"))
            }
            _ => Ok(()),
        }
    }

    /// Whether a response from this life is binding. Without flushing, one from an earlier life may be stale.
    fn counts(&self, life: u64) -> bool {
        self.durable || life == self.life
    }

    fn on_started(&mut self, logs: &[LogState], away: &[Place], ledger: &Ledger) -> Result<(), String> {
        let worst_before = std::mem::take(&mut self.worst_away);
        let worst_of = |place| worst_before.get(place).map_or(self.worst, |before| self.worst.max(*before));
        self.worst_away = away.iter().map(|place| (place.clone(), worst_of(place))).collect();
        let logs: HashMap<&Place, &LogState> = logs.iter().map(|log| (&log.place, log)).collect();
        for (place, told) in self.told.iter_mut().filter(|(place, _)| !away.contains(place)) {
            let keeps_all = self.durable || worst_of(place) < Ending::PowerLost;
            let topic = ledger.topic(&place.topic);
            if let Some(log) = logs.get(place).filter(|_| topic.is_some_and(|topic| topic.retained)) {
                *told = told.split_off(&log.ends.log_start.0);
            }
            let found: HashMap<i64, RecordId> = match logs.get(place).map(|log| &log.records) {
                Some(Ok(records)) => records.iter().map(|seen| (seen.offset, seen.record)).collect(),
                Some(Err(_)) | None => HashMap::new(),
            };
            // A topic whose deletion was requested may be gone. If its log still exists, it is checked.
            let is_doomed = topic.is_none_or(|topic| topic.doomed) && !logs.contains_key(place);
            let kept_below = match keeps_all {
                _ if is_doomed => 0,
                true => i64::MAX,
                false => self.durable_ends.get(place).copied().unwrap_or(0),
            };
            let lost = told
                .iter()
                .find(|(offset, record)| **offset < kept_below && found.get(offset) != Some(record));
            if let Some((offset, record)) = lost {
                let now = found.get(offset).map_or("nothing".to_owned(), ToString::to_string);
                return Err(format!(
                    "clients saw {record} at offset {offset} of {place}; now there is {now}"
                ));
            }
            told.retain(|offset, record| found.get(offset) == Some(record));
        }
        self.worst = Ending::Clean;
        Ok(())
    }
}

impl Check for AckedSurvives {
    fn name(&self) -> &'static str {
        "acked survives"
    }

    fn on(&mut self, event: &Event, ledger: &Ledger) -> Result<(), String> {
        match event {
            Event::Acked { life, place, base_offset, records } if self.counts(*life) => {
                for (offset, record) in (*base_offset..).zip(records) {
                    self.tell(place, offset, *record)?;
                }
            }
            Event::Fetched { life, place, records: Ok(records), .. } if self.counts(*life) => {
                for seen in records {
                    self.tell(place, seen.offset, seen.record)?;
                }
            }
            Event::Ended { ending, logs } => {
                self.worst = self.worst.max(*ending);
                self.durable_ends.extend(logs.iter().map(|log| (log.place.clone(), log.ends.durable_end.0)));
                self.life += 1;
            }
            Event::EndedEarly(ending) => {
                self.worst = self.worst.max(*ending);
                self.life += 1;
            }
            Event::Started { logs, away, .. } => self.on_started(logs, away, ledger)?,
            _ => {}
        }
        Ok(())
    }
}
