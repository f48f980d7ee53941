//! Lets consumers pass offsets whose objects are lost for good.

use std::ops::Range;
use std::time::{Duration, Instant};

use base::config::tiered_storage::RemoteSettings;
use base::ids::{Offset, PartitionIndex};
use client::Admin;
use cluster_access::{Error, ErrorKind, Result};
use storage::remote::{RemotePartition, RemoteStore};

use super::store::ObjectStorage;

/// How long to wait for leaders to skip offsets: several times the default interval at which they look at the store.
const PATIENCE: Duration = Duration::from_secs(180);

/// Offsets of a partition that neither its leader nor the store has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostOffsets {
    partition: RemotePartition,
    offsets: Range<Offset>,
}

impl std::fmt::Display for LostOffsets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { partition, offsets } = self;
        write!(
            f,
            "{}-{}: offsets {} to {}",
            partition.topic,
            partition.index,
            offsets.start,
            offsets.end.plus(-1)
        )
    }
}

impl LostOffsets {
    /// Asks the leaders of a tiered topic for its lost offsets.
    ///
    /// # Errors
    /// The topic is not tiered, or one of its partitions has no leader.
    pub async fn list(admin: &Admin, topic: &str) -> Result<Vec<Self>> {
        let names = [topic.to_owned()];
        let rows = super::status(admin, &names).await?;

        let mut lost = Vec::new();
        for topic in super::describe(admin, &names).await? {
            for PartitionIndex(index) in topic.partitions.iter().map(|partition| partition.index) {
                let leader = rows.iter().find(|row| row.partition == index && row.leads);
                let ranges = leader.and_then(|leader| leader.report.as_ref()?.lost.clone());
                let unknown = || {
                    Error::new(
                        ErrorKind::Unavailable,
                        format!("No leader reports on {}-{index}.", topic.name),
                    )
                };
                let partition = RemotePartition::new(topic.name.clone(), topic.id, PartitionIndex(index));
                let lost_range =
                    |(start, end)| Self { partition: partition.clone(), offsets: Offset(start)..Offset(end) };
                lost.extend(ranges.ok_or_else(unknown)?.into_iter().map(lost_range));
            }
        }
        Ok(lost)
    }

    /// Asks the leaders, through an object in the store, to replace these offsets with gaps, and waits until they
    /// have.
    ///
    /// # Errors
    /// The store or the cluster is unavailable, or the leader does not act in time.
    pub async fn skip(
        all: &[Self],
        admin: &Admin,
        store: &ObjectStorage,
        settings: &RemoteSettings,
    ) -> Result<()> {
        let key = |lost: &Self| lost.partition.skip_request_key(&settings.key_prefix, &lost.offsets);
        for lost in all {
            store.put(&key(lost), Default::default()).await?;
        }

        let deadline = Instant::now() + PATIENCE;

        // `late` is the first range that was still lost at the deadline. From then on nothing is awaited, but all
        // requests are still deleted.
        let mut late = None;
        for lost in all {
            let overlaps = |other: &Self| {
                other.partition == lost.partition
                    && other.offsets.start < lost.offsets.end
                    && lost.offsets.start < other.offsets.end
            };
            while late.is_none() && Self::list(admin, &lost.partition.topic).await?.iter().any(overlaps) {
                late = (Instant::now() > deadline).then_some(lost);
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            // A request that stays would also apply to a later loss.
            store.delete(&key(lost)).await?;
        }

        let failed = |lost| {
            Error::new(ErrorKind::Unavailable, format!("{lost} were not skipped. See `ottla cluster tiers`."))
        };
        late.map_or(Ok(()), |lost| Err(failed(lost)))
    }
}
