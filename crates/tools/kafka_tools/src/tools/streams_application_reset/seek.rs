//! Computes the group's new offsets in the input topics.

use std::collections::BTreeMap;

use base::ids::Offset;
use client::{OffsetSpec, TopicPartition};

use super::{Reset, exception};
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::Arguments;
use crate::time;
use crate::tools::hash_order::partitions_in_hash_order;
use crate::tools::reset_offsets_file;

type Offsets = BTreeMap<TopicPartition, Offset>;

impl Reset<'_> {
    /// The new offsets of these partitions, printed in their order.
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
        let offsets = self.wanted(&partitions, arguments, console).await?;
        for partition in &partitions {
            let (topic, index) = (&partition.topic, partition.partition);
            console.line(format_args!("Topic: {topic} Partition: {index} Offset: {}", offsets[partition]));
        }
        Ok(offsets)
    }

    async fn wanted(
        &self,
        partitions: &[TopicPartition],
        arguments: &Arguments,
        console: &mut Console,
    ) -> Result<Offsets> {
        if let Some(offset) = arguments.parsed::<i64>("to-offset")? {
            let wanted = partitions.iter().map(|partition| (partition.clone(), offset)).collect();
            return self.within_range(partitions, wanted, console).await;
        }
        if arguments.has("to-latest") {
            return self.ends(partitions).await;
        }
        if let Some(records) = arguments.parsed::<i64>("shift-by")? {
            let positions = self.positions(partitions).await?.into_iter();
            let wanted = positions.map(|(partition, offset)| (partition, offset.0.saturating_add(records)));
            return self.within_range(partitions, wanted.collect(), console).await;
        }
        if let Some(text) = arguments.get("to-datetime") {
            let time = time::parse_datetime(text).map_err(|why| {
                console.error(format_args!("ERROR: Resetting offsets failed."));
                Failure::Error(format!("java.text.ParseException: {why}"))
            })?;
            return self.at_time(partitions, time, console).await;
        }
        if let Some(text) = arguments.get("by-duration") {
            let Some(age_ms) = time::parse_duration(text) else {
                return failed(
                    "java.time.format.DateTimeParseException: Text cannot be parsed to a Duration",
                );
            };
            return self.at_time(partitions, time::now_ms().saturating_sub(age_ms), console).await;
        }
        if let Some(file) = arguments.get("from-file") {
            let wanted = reset_offsets_file::read(file).inspect_err(|_| {
                console.error(format_args!("ERROR: Resetting offsets failed."));
            })?;
            let wanted: BTreeMap<_, _> = wanted.into_iter().map(|one| (one.partition, one.offset)).collect();
            if let Some(missing) = partitions.iter().find(|partition| !wanted.contains_key(partition)) {
                return failed(format!("The reset plan does not name partition {missing}."));
            }
            return self.within_range(partitions, wanted, console).await;
        }
        self.listed(partitions, OffsetSpec::Earliest).await
    }

    pub(super) async fn ends(&self, partitions: &[TopicPartition]) -> Result<Offsets> {
        self.listed(partitions, OffsetSpec::Latest).await
    }

    async fn listed(&self, partitions: &[TopicPartition], spec: OffsetSpec) -> Result<Offsets> {
        let asked: Vec<_> = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
        let mut offsets = Offsets::new();
        for (partition, one) in self.admin.list_offsets(&asked).await.map_err(exception)? {
            offsets.insert(partition, one.map_err(exception)?.offset);
        }
        Ok(offsets)
    }

    /// Returns the committed offsets, or the `auto.offset.reset` position where there is none.
    async fn positions(&self, partitions: &[TopicPartition]) -> Result<Offsets> {
        let mut committed = self.admin.list_consumer_group_offsets(&[self.group]).await;
        let committed = committed.remove(self.group).expect("each group has a result").map_err(exception)?;
        let begin = if self.from_beginning { OffsetSpec::Earliest } else { OffsetSpec::Latest };
        let mut positions = self.listed(partitions, begin).await?;
        for (partition, committed) in committed {
            positions.entry(partition).and_modify(|offset| *offset = committed.offset);
        }
        Ok(positions)
    }

    /// Returns the first offsets at or after a timestamp (ms since the epoch), or the end offset if there is
    /// none.
    async fn at_time(
        &self,
        partitions: &[TopicPartition],
        time: i64,
        console: &mut Console,
    ) -> Result<Offsets> {
        let mut offsets = self.listed(partitions, OffsetSpec::Timestamp(time)).await?;
        for partition in partitions.iter().filter(|partition| offsets[partition] == Offset::NONE) {
            console.line(format_args!(
                "Partition {} from topic {} is empty, without a committed record. Falling back to latest known offset.",
                partition.partition, partition.topic
            ));
        }
        offsets.retain(|_, offset| *offset != Offset::NONE);
        let none: Vec<_> = partitions.iter().filter(|one| !offsets.contains_key(one)).cloned().collect();
        offsets.extend(self.ends(&none).await?);
        Ok(offsets)
    }

    /// Clamps the requested offsets to each partition's start and end offsets.
    async fn within_range(
        &self,
        partitions: &[TopicPartition],
        wanted: BTreeMap<TopicPartition, i64>,
        console: &mut Console,
    ) -> Result<Offsets> {
        let (starts, ends) =
            (self.listed(partitions, OffsetSpec::Earliest).await?, self.ends(partitions).await?);
        let mut offsets = Offsets::new();
        for partition in partitions_in_hash_order(partitions.iter().cloned()) {
            let (start, end, offset) = (starts[&partition], ends[&partition], Offset(wanted[&partition]));
            let (nearest, what) = match offset {
                offset if offset >= end => (end, "higher than latest"),
                offset if offset <= start => (start, "lower than earliest"),
                offset => (offset, ""),
            };
            // Kafka's tool prints this even if the requested offset equals the bound.
            if !what.is_empty() {
                console.line(format_args!(
                    "New offset ({offset}) is {what} offset. Value will be set to {nearest}"
                ));
            }
            offsets.insert(partition, nearest);
        }
        Ok(offsets)
    }
}
