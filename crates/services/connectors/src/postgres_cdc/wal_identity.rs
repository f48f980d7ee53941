//! Identifies the write-ahead log that an LSN belongs to.

use connect::{Error, OffsetMap, Result};

use super::replication_connection::ReplicationConnection;
use super::source::position_of;

const SYSTEM: &str = "ottla.system_id";
const TIMELINE: &str = "ottla.timeline";

/// Parses `16/B374D848`.
pub(super) fn parse_lsn(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    Some(u64::from_str_radix(high, 16).ok()? << 32 | u64::from_str_radix(low, 16).ok()?)
}

#[derive(Clone, Default)]
pub(super) struct WalIdentity {
    system: String,
    timeline: u64,
    end: u64,
}

impl WalIdentity {
    pub(super) async fn read(log: &mut ReplicationConnection) -> Result<Self> {
        let rows = log.command("IDENTIFY_SYSTEM").await?;
        let cell = |index: usize| rows.first()?.get(index)?.as_deref();
        let read = || {
            Some(Self {
                system: cell(0)?.to_owned(),
                timeline: cell(1)?.parse().ok()?,
                end: parse_lsn(cell(2)?)?,
            })
        };
        read().ok_or_else(|| Error::fatal("the server does not identify its write-ahead log"))
    }

    pub(super) fn add_to(&self, offset: &mut OffsetMap) {
        offset.extend([
            (SYSTEM.to_owned(), self.system.as_str().into()),
            (TIMELINE.to_owned(), self.timeline.into()),
        ]);
    }

    /// Returns why an offset is not a position in this log or in a timeline that it continues.
    pub(super) async fn mismatch(
        &self,
        offset: &OffsetMap,
        log: &mut ReplicationConnection,
    ) -> Result<Option<String>> {
        if let Some(other) = offset.get(SYSTEM).filter(|other| **other != self.system) {
            return Ok(Some(format!(
                "the offset belongs to the database system {other}, but this is {}",
                self.system
            )));
        }

        let timeline = offset.get(TIMELINE).and_then(serde_json::Value::as_u64).unwrap_or(self.timeline);
        let mut end = (timeline == self.timeline).then_some(self.end);
        if timeline < self.timeline {
            // Each line has an earlier timeline, and the LSN at which the server left it.
            let rows = log.command(&format!("TIMELINE_HISTORY {}", self.timeline)).await?;
            let mut lines = rows.iter().flatten().flatten().flat_map(|content| content.lines());
            end = lines
                .find_map(|line| parse_lsn(line.strip_prefix(&format!("{timeline}\t"))?.split('\t').next()?));
        }
        Ok((position_of(offset) > end).then(|| format!("the offset is past the end of timeline {timeline} on this server, which has lost changes that were captured")))
    }
}
