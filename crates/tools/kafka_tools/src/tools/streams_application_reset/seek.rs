//! Computes the group's new offsets in the input topics.

use std::collections::BTreeMap;

use base::ids::Offset;
use client::TopicPartition;
use operations::offset_targets::{self, OffsetTarget, Resolved, Targets};

use super::{Reset, exception};
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::Arguments;
use crate::time;
use crate::tools::group_admin::reset::describe_limit;
use crate::tools::reset_offsets_file;

type Offsets = BTreeMap<TopicPartition, Offset>;

impl Reset<'_> {
    /// Computes and prints the new offsets. `partitions` are in the order in which Kafka's tool prints them.
    pub(super) async fn seek(
        &self,
        partitions: Vec<TopicPartition>,
        arguments: &Arguments,
        console: &mut Console,
    ) -> Result<Offsets> {
        if partitions.is_empty() {
            return Ok(Offsets::new());
        }
        console.line(format_args!(
            "Following input topics offsets will be reset to (for consumer group {})",
            self.group
        ));

        let targets = self.targets(&partitions, arguments, console).await?;
        let resolved = self.resolve(&targets).await?;
        for partition in &partitions {
            print_limit(partition, targets[partition], resolved[partition], console);
        }

        let offsets = offsets_of(resolved);
        for partition in &partitions {
            let (topic, index) = (&partition.topic, partition.partition);
            console.line(format_args!("Topic: {topic} Partition: {index} Offset: {}", offsets[partition]));
        }
        Ok(offsets)
    }

    /// Returns the target that the flags give each partition. The default is the earliest offset.
    async fn targets(
        &self,
        partitions: &[TopicPartition],
        arguments: &Arguments,
        console: &mut Console,
    ) -> Result<Targets> {
        if let Some(offset) = arguments.parsed::<i64>("to-offset")? {
            return Ok(all(partitions, OffsetTarget::Offset(offset)));
        }
        if arguments.has("to-latest") {
            return Ok(all(partitions, OffsetTarget::Latest));
        }
        if let Some(records) = arguments.parsed::<i64>("shift-by")? {
            let shift =
                |(partition, offset): (_, Offset)| (partition, OffsetTarget::shifted(offset.0, records));
            return Ok(self.positions(partitions).await?.into_iter().map(shift).collect());
        }

        if let Some(text) = arguments.get("to-datetime") {
            let time = time::parse_datetime(text).map_err(|why| {
                console.error(format_args!("ERROR: Resetting offsets failed."));
                Failure::Error(format!("java.text.ParseException: {why}"))
            })?;
            return Ok(all(partitions, OffsetTarget::Time(time)));
        }
        if let Some(text) = arguments.get("by-duration") {
            let Some(age_ms) = time::parse_duration(text) else {
                return failed(
                    "java.time.format.DateTimeParseException: Text cannot be parsed to a Duration",
                );
            };
            return Ok(all(partitions, OffsetTarget::Time(time::now_ms().saturating_sub(age_ms))));
        }

        match arguments.get("from-file") {
            Some(file) => targets_in_file(file, partitions, console),
            None => Ok(all(partitions, OffsetTarget::Earliest)),
        }
    }

    /// Returns the log end offsets.
    pub(super) async fn ends(&self, partitions: &[TopicPartition]) -> Result<Offsets> {
        self.resolve(&all(partitions, OffsetTarget::Latest)).await.map(offsets_of)
    }

    async fn resolve(&self, targets: &Targets) -> Result<BTreeMap<TopicPartition, Resolved>> {
        offset_targets::resolve(&self.admin, targets).await.map_err(exception)
    }

    /// Returns the committed offsets, or the `auto.offset.reset` position where there is none.
    async fn positions(&self, partitions: &[TopicPartition]) -> Result<Offsets> {
        let mut committed = self.admin.list_consumer_group_offsets(&[self.group]).await;
        let committed = committed.remove(self.group).expect("each group has a result").map_err(exception)?;

        let default = if self.from_beginning { OffsetTarget::Earliest } else { OffsetTarget::Latest };
        let mut positions = offsets_of(self.resolve(&all(partitions, default)).await?);
        for (partition, committed) in committed {
            positions.entry(partition).and_modify(|offset| *offset = committed.offset);
        }
        Ok(positions)
    }
}

/// Gives all partitions the same target.
fn all(partitions: &[TopicPartition], target: OffsetTarget) -> Targets {
    partitions.iter().map(|partition| (partition.clone(), target)).collect()
}

fn offsets_of(resolved: BTreeMap<TopicPartition, Resolved>) -> Offsets {
    resolved.into_iter().map(|(partition, resolved)| (partition, resolved.offset)).collect()
}

/// Returns the offsets that a `--from-file` file has for these partitions. It must name each of them.
fn targets_in_file(file: &str, partitions: &[TopicPartition], console: &mut Console) -> Result<Targets> {
    let rows = reset_offsets_file::read(file).inspect_err(|_| {
        console.error(format_args!("ERROR: Resetting offsets failed."));
    })?;
    let offsets: BTreeMap<_, _> = rows.into_iter().map(|row| (row.partition, row.offset)).collect();

    let mut targets = Targets::new();
    for partition in partitions {
        let Some(offset) = offsets.get(partition) else {
            return failed(format!("The reset plan does not name partition {partition}."));
        };
        targets.insert(partition.clone(), OffsetTarget::Offset(*offset));
    }
    Ok(targets)
}

/// Prints Kafka's notice for a partition in which an end of the log takes the place of the target.
fn print_limit(partition: &TopicPartition, target: OffsetTarget, resolved: Resolved, console: &mut Console) {
    match (target, resolved.limit) {
        (OffsetTarget::Time(_), Some(_)) => console.line(format_args!(
            "Partition {} from topic {} is empty, without a committed record. Falling back to latest known offset.",
            partition.partition, partition.topic
        )),
        // Kafka's tool prints this even if the wanted offset equals the end of the log.
        (OffsetTarget::Offset(wanted), Some(limit)) => console.line(format_args!(
            "New offset ({wanted}) is {} offset. Value will be set to {}",
            describe_limit(limit),
            resolved.offset
        )),
        _ => {}
    }
}
