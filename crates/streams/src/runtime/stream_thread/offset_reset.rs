//! Where an input starts if it has no committed offset, or one that is out of range.

use base::ids::Offset;
use client::{AutoOffsetReset, TopicPartition};

use super::{Worker, now};
use crate::error::{Error, Result};
use crate::runtime::commit_metadata::CommitMetadata;
use crate::runtime::topic_watch;
use crate::topology::{Kind, OffsetReset, Topics, matches};

impl Worker {
    /// Returns the reset policy of an input: its source's own, or else the application's. Repartition topics use
    /// `earliest`.
    fn reset_policy(&self, input: &TopicPartition) -> Result<AutoOffsetReset> {
        let reset = self.shared.topology.nodes.iter().find_map(|node| match &node.kind {
            Kind::Source { topics: Topics::Names(names), reset, .. } => {
                names.iter().any(|name| **name == *input.topic).then_some(*reset)?
            }
            Kind::Source { topics: Topics::Pattern(pattern), reset, .. } => {
                matches(pattern, &input.topic).then_some(*reset)?
            }
            _ => None,
        });

        Ok(match reset {
            Some(OffsetReset::Latest) => AutoOffsetReset::Latest,
            None if !self.layout.is_repartition_topic(&input.topic) => {
                self.shared.options.consumer()?.auto_offset_reset
            }
            _ => AutoOffsetReset::Earliest,
        })
    }

    /// Returns whether a partition is newer than the application, so that none of its records is history.
    async fn was_added(&self, input: &TopicPartition) -> Result<bool> {
        let first = TopicPartition::new(input.topic.clone(), 0);
        let committed = self.committed_offsets_of(std::slice::from_ref(&first)).await?;
        let count = CommitMetadata::first_partition_count(&first, &committed);
        Ok(self.shared.is_new_topic(&input.topic, &self.layout)
            || count.is_some_and(|count| input.partition.0 >= count))
    }

    /// Returns the offset at which an input without a committed offset starts, or `None` for the partition's
    /// beginning.
    pub(super) async fn initial_offset(&self, input: &TopicPartition) -> Result<Option<Offset>> {
        let since = match self.reset_policy(input)? {
            AutoOffsetReset::Earliest => return Ok(None),
            AutoOffsetReset::Latest if self.was_added(input).await? => return Ok(None),
            AutoOffsetReset::Latest => None,
            AutoOffsetReset::ByDuration(age) => {
                Some(now() - i64::try_from(age.as_millis()).unwrap_or(i64::MAX))
            }
            AutoOffsetReset::None => {
                return Err(Error::Config(format!(
                    "{input} has no committed offset and auto.offset.reset is none"
                )));
            }
        };

        let end = self.consumer.end_offsets(std::slice::from_ref(input)).await?.remove(input);
        let Some(since) = since else { return Ok(end) };
        let mut found = self.consumer.offsets_for_times(&[(input.clone(), since.max(0))]).await?;
        Ok(found.remove(input).flatten().map(|found| found.offset).or(end))
    }

    /// Handles an error of the consumer, which never resets a position itself. An input whose records were deleted
    /// continues with the first that remains, unless its policy is `none`. Returns any other error.
    pub(super) async fn reset_out_of_range(&mut self, error: client::Error) -> Result<()> {
        let failed: Vec<_> =
            self.consumer.failures().into_iter().map(|(input, offset, _)| (input, offset)).collect();
        // Refreshing the topics reports a topic that was created again, which is the more likely cause and the better
        // message.
        topic_watch::refresh(&self.shared).await?;
        let inputs: Vec<_> = failed.iter().map(|(input, _)| input.clone()).collect();
        if inputs.is_empty() {
            return Err(error.into());
        }

        let (firsts, ends) =
            (self.consumer.beginning_offsets(&inputs).await?, self.consumer.end_offsets(&inputs).await?);
        for (input, offset) in failed {
            let (first, end) = (firsts[&input], ends[&input]);

            // An offset within the range shows that the error has another cause.
            if (first..=end).contains(&offset) {
                return Err(error.into());
            }

            let problem =
                format!("offset {offset} of {input} is out of range: the partition has {first} to {end}");
            if self.reset_policy(&input)? == AutoOffsetReset::None {
                return Err(Error::Config(format!("{problem}, and auto.offset.reset is none")));
            }

            // The application's callback learns which offsets are skipped, and may return an error instead.
            (self.shared.options.on_lost)(&input, offset.0..first.0)?;
            tracing::warn!(application = self.shared.application_id(), "{problem}; continuing at {first}");
            self.consumer.seek(&input, first)?;
        }
        Ok(())
    }
}
