//! Turns a target such as "earliest" or "this time" into an offset in each partition.
//!
//! Our own commands and Kafka's reset tools share these rules. Each of them has its own syntax and its own warnings.

use std::collections::BTreeMap;
use std::ops::Range;

use base::error_code::ErrorCode;
use client::error::Result;
use client::{Admin, Offset, OffsetSpec, TopicPartition};

/// The wanted place in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetTarget {
    /// The log start offset.
    Earliest,
    /// The log end offset.
    Latest,
    /// This offset, or the nearest one that the log has.
    Offset(i64),
    /// The first record with this timestamp (milliseconds since 1970) or a later one, or else the log end offset.
    Time(i64),
}

impl OffsetTarget {
    /// Returns the target that lies `records` after `offset`, or before it if `records` is negative.
    pub fn shifted(offset: i64, records: i64) -> Self {
        Self::Offset(offset.saturating_add(records))
    }
}

/// The offset that a target resolves to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// An offset between the start and the end of the log, both included.
    pub offset: Offset,
    /// The end of the log that a wanted offset or time has reached or passed.
    pub limit: Option<Limit>,
}

/// One of the two ends of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The log start offset.
    Start,
    /// The log end offset.
    End,
}

/// The target of each partition.
pub type Targets = BTreeMap<TopicPartition, OffsetTarget>;

type Listed = BTreeMap<TopicPartition, i64>;

/// Resolves the targets, and asks the leaders only for the offsets that those targets need.
///
/// # Errors
/// The first error that a leader reports, or a leader cannot be reached.
pub async fn resolve(admin: &Admin, targets: &Targets) -> Result<BTreeMap<TopicPartition, Resolved>> {
    let at_time = list_times(admin, targets).await?;
    let starts = list(admin, targets, |_, target| match target {
        OffsetTarget::Earliest | OffsetTarget::Offset(_) => Some(OffsetSpec::Earliest),
        OffsetTarget::Latest | OffsetTarget::Time(_) => None,
    })
    .await?;
    let ends = list(admin, targets, |partition, target| match target {
        OffsetTarget::Earliest => None,
        OffsetTarget::Time(_) if at_time.contains_key(partition) => None,
        _ => Some(OffsetSpec::Latest),
    })
    .await?;

    // An end of the log that was not listed does not limit the target.
    let log_of = |partition: &TopicPartition| {
        starts.get(partition).copied().unwrap_or(i64::MIN)..ends.get(partition).copied().unwrap_or(i64::MAX)
    };
    Ok(place_all(targets, &at_time, log_of))
}

/// Like [`resolve`], for a caller that knows the log of every target. Only a time needs a request.
pub(crate) async fn resolve_in_logs(
    admin: &Admin,
    targets: &Targets,
    logs: &BTreeMap<TopicPartition, Range<i64>>,
) -> Result<BTreeMap<TopicPartition, Resolved>> {
    let at_time = list_times(admin, targets).await?;
    Ok(place_all(targets, &at_time, |partition| logs[partition].clone()))
}

fn place_all(
    targets: &Targets,
    at_time: &Listed,
    log_of: impl Fn(&TopicPartition) -> Range<i64>,
) -> BTreeMap<TopicPartition, Resolved> {
    let mut resolved = BTreeMap::new();
    for (partition, target) in targets {
        let log = log_of(partition);
        let (wanted, limit) = match *target {
            OffsetTarget::Earliest => (log.start, None),
            OffsetTarget::Latest => (log.end, None),
            OffsetTarget::Offset(offset) if offset >= log.end => (offset, Some(Limit::End)),
            OffsetTarget::Offset(offset) if offset <= log.start => (offset, Some(Limit::Start)),
            OffsetTarget::Offset(offset) => (offset, None),
            OffsetTarget::Time(_) => match at_time.get(partition) {
                Some(offset) => (*offset, None),
                None => (log.end, Some(Limit::End)),
            },
        };
        // Not `clamp`, which panics if records were deleted between the listings of the two ends.
        let offset = Offset(wanted.min(log.end).max(log.start));
        resolved.insert(partition.clone(), Resolved { offset, limit });
    }
    resolved
}

/// Looks up the targets that are times. A partition without a record at or after its time is left out.
async fn list_times(admin: &Admin, targets: &Targets) -> Result<Listed> {
    let mut listed = list(admin, targets, |_, target| match target {
        OffsetTarget::Time(ms) => Some(OffsetSpec::Timestamp(ms)),
        _ => None,
    })
    .await?;
    listed.retain(|_, offset| *offset >= 0);
    Ok(listed)
}

/// Sends ListOffsets for the partitions to which `spec_of` gives a spec. Each of them gets an offset.
async fn list(
    admin: &Admin,
    targets: &Targets,
    spec_of: impl Fn(&TopicPartition, OffsetTarget) -> Option<OffsetSpec>,
) -> Result<Listed> {
    let mut wanted = Vec::new();
    for (partition, target) in targets {
        if let Some(spec) = spec_of(partition, *target) {
            wanted.push((partition.clone(), spec));
        }
    }
    if wanted.is_empty() {
        return Ok(Listed::new());
    }

    let mut answers = admin.list_offsets(&wanted).await?;
    let mut listed = Listed::new();
    for (partition, _) in wanted {
        let Some(answer) = answers.remove(&partition) else {
            return Err(client::Error::refused(ErrorCode::LEADER_NOT_AVAILABLE, None));
        };
        listed.insert(partition, answer?.offset.0);
    }
    Ok(listed)
}
