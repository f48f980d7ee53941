//! A place in each partition, as every command and the console spell it.
//!
//! Invariant: a position resolves to an offset between the start and the end of its partition, both included.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::str::FromStr;

use client::{Admin, TopicPartition};

use crate::offset_snapshot::{self, Topics};
use crate::offset_targets::{self, OffsetTarget};
use crate::{Error, ErrorKind, Result, records, time};

/// The offsets that each partition holds.
pub(crate) type Logs = BTreeMap<TopicPartition, Range<i64>>;

/// A place between two records of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Position {
    /// `oldest`, `earliest`, `beginning` or `start`.
    #[default]
    Oldest,
    /// `newest`: the end. A scan reads from there towards older records.
    Newest,
    /// `end` or `latest`: after the newest record.
    End,
    /// `123`
    Offset(i64),
    /// `-10`: so many offsets before the end, or in a reset before the committed offset.
    Back(i64),
    /// `+10`: so many offsets after offset 0, or in a reset after the committed offset.
    Forward(i64),
    /// `@MILLISECONDS`, a time or an age: before the first record with this timestamp or a later one.
    Time(i64),
}

impl FromStr for Position {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim();
        Ok(match (text, text.parse::<i64>()) {
            ("oldest" | "earliest" | "beginning" | "start", _) => Self::Oldest,
            ("newest", _) => Self::Newest,
            ("end" | "latest", _) => Self::End,
            (_, Ok(count)) if text.starts_with('-') => Self::Back(count.saturating_abs()),
            (_, Ok(count)) if text.starts_with('+') => Self::Forward(count),
            (_, Ok(offset)) => Self::Offset(offset),
            _ if text.starts_with('@') => Self::Time(time::parse_position(text)?),
            _ => Self::Time(time::parse(text).map_err(|_| {
                Error::invalid(format!(
                    "'{text}' is not a time or another position. Use oldest, end, an offset, -10, \
                     2026-01-31T12:00:00Z, @MILLISECONDS, or an age such as 15m."
                ))
            })?),
        })
    }
}

impl Position {
    /// Refuses a position that names an offset beyond the log end of every partition.
    pub(crate) fn check_reached(self, ends: impl Iterator<Item = i64>) -> Result<()> {
        match self {
            Self::Offset(offset) | Self::Forward(offset) => records::check_offset(offset, ends),
            _ => Ok(()),
        }
    }

    /// Returns this position's offset in each partition.
    pub(crate) async fn resolve(self, admin: &Admin, logs: &Logs) -> Result<HashMap<TopicPartition, i64>> {
        let targets = logs.iter().map(|(partition, log)| (partition.clone(), self.target(log))).collect();
        let resolved = offset_targets::resolve_in_logs(admin, &targets, logs).await?;
        Ok(resolved.into_iter().map(|(partition, resolved)| (partition, resolved.offset.0)).collect())
    }

    /// Returns what this position means in a partition that holds the offsets `log`.
    pub(crate) fn target(self, log: &Range<i64>) -> OffsetTarget {
        match self {
            Self::Oldest => OffsetTarget::Earliest,
            Self::Newest | Self::End => OffsetTarget::Latest,
            Self::Offset(offset) | Self::Forward(offset) => OffsetTarget::Offset(offset),
            Self::Back(count) => OffsetTarget::Offset(log.end.saturating_sub(count)),
            Self::Time(ms) => OffsetTarget::Time(ms),
        }
    }

    /// Like [`Self::resolve`], for the position at which reading stops. An offset beyond the end of the log is
    /// accepted, unless it is so large that a timestamp was probably meant.
    pub(crate) async fn resolve_end(
        self,
        admin: &Admin,
        logs: &Logs,
    ) -> Result<HashMap<TopicPartition, i64>> {
        if let Self::Offset(1_000_000_000..) = self {
            self.check_reached(logs.values().map(|log| log.end))?;
        }
        self.resolve(admin, logs).await
    }
}

/// Returns the range of offsets that each partition holds. `topics` must have the start and end offsets.
pub(crate) fn logs(topics: &Topics, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<Logs> {
    let mut logs = Logs::new();
    for partition in partitions {
        let log = offset_snapshot::find(topics, &partition).and_then(|found| Some(found.start?..found.end?));
        let log = log.ok_or_else(|| no_leader(&partition))?;
        logs.insert(partition, log);
    }
    Ok(logs)
}

fn no_leader(partition: &TopicPartition) -> Error {
    Error::new(ErrorKind::Unavailable, format!("Partition {partition} has no leader."))
}
