//! Measures the write traffic of each partition.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{Admin, OffsetSpec};

use super::cluster_layout::{describe, sizes_on};
use crate::{Error, Result};

/// The local log of a partition's leader. Records in tiered storage count toward neither its size nor its offsets.
#[derive(Clone, Copy, Debug)]
struct LocalLog {
    bytes: u64,
    start: i64,
    end: i64,
}

/// Returns the bytes per second that are written to each partition during `sample`.
pub(super) async fn measure(admin: &Admin, sample: Duration) -> Result<HashMap<TopicPartition, u64>> {
    if sample.is_zero() {
        return Ok(HashMap::new());
    }
    let (first, since) = (local_logs(admin).await?, Instant::now());
    if first.values().all(|log| log.bytes == 0) {
        return Ok(HashMap::new());
    }

    tokio::time::sleep(sample).await;
    let (last, seconds) = (local_logs(admin).await?, since.elapsed().as_secs_f64());
    let rates = last.into_iter().filter_map(|(name, last)| {
        let rate = bytes_written(*first.get(&name)?, last) / seconds;
        Some((name, rate as u64))
    });
    Ok(rates.collect())
}

/// Estimates the bytes written between two samples, from the offsets and from the growth of the log. Retention hides
/// the growth, and compaction the size of the records, so the larger estimate counts.
fn bytes_written(first: LocalLog, last: LocalLog) -> f64 {
    let records = (last.end - first.end).max(0) as f64;
    let by_offsets = |log: LocalLog| match log.end - log.start {
        count @ 1.. => records * log.bytes as f64 / count as f64,
        _ => 0.0,
    };
    let growth = if records > 0.0 { last.bytes.saturating_sub(first.bytes) as f64 } else { 0.0 };
    by_offsets(first).max(by_offsets(last)).max(growth)
}

/// Returns the size and the offsets of each leader's local log. A partition is left out if its size or one of its
/// offsets is unknown.
async fn local_logs(admin: &Admin) -> Result<HashMap<TopicPartition, LocalLog>> {
    let described = describe(admin, None).await?;
    let mut sizes = HashMap::new();
    for leader in described.values().filter_map(|row| row.leader).collect::<BTreeSet<NodeId>>() {
        let is_led =
            |name: &TopicPartition| described.get(name).is_some_and(|row| row.leader == Some(leader));
        sizes.extend(sizes_on(admin, leader).await?.into_iter().filter(|(name, _)| is_led(name)));
    }
    if sizes.is_empty() {
        return Ok(HashMap::new());
    }

    let list = async |spec: OffsetSpec| {
        let asked: Vec<_> = sizes.keys().map(|name| (name.clone(), spec)).collect();
        let listed = admin.list_offsets(&asked).await?.into_iter();
        let offsets = listed.filter_map(|(name, listed)| Some((name, listed.ok()?.offset.0)));
        Ok::<HashMap<_, _>, Error>(offsets.filter(|(_, offset)| *offset >= 0).collect())
    };
    let ends = list(OffsetSpec::Latest).await?;
    let mut starts = list(OffsetSpec::EarliestLocal).await.unwrap_or_default();
    // A broker that predates tiered storage does not know the local log start offset.
    if starts.is_empty() {
        starts = list(OffsetSpec::Earliest).await?;
    }

    let logs = sizes.iter().filter_map(|(name, bytes)| {
        Some((name.clone(), LocalLog { bytes: *bytes, start: *starts.get(name)?, end: *ends.get(name)? }))
    });
    Ok(logs.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_and_compaction_do_not_hide_traffic() {
        let log = |bytes, start, end| LocalLog { bytes, start, end };
        for (case, first, last) in [
            ("retention", log(2000, 80, 100), log(1000, 100, 110)),
            ("compaction", log(2000, 0, 1_000_000), log(3000, 0, 1_000_010)),
            ("no local record at first", log(0, 100, 100), log(500, 105, 110)),
        ] {
            assert_eq!(bytes_written(first, last), 1000.0, "{case}");
        }
    }
}
