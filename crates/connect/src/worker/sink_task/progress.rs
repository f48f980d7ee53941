//! Decides whether a turn of a sink's loop was progress.

use std::time::Duration;

use client::{Consumer, ErrorCode};
use net::clock::now_ms;
use tokio::time::Instant;

use super::SinkState;
use crate::worker::task_health::MissingTopic;

const TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl SinkState {
    /// Ends a turn in which `put` has succeeded. `is_starved` says that the poll was free to return records, and returned none.
    pub(super) fn report_progress(&mut self, consumer: &Consumer, is_starved: bool) {
        if self.topics_checked_at.elapsed() >= TOPIC_CHECK_INTERVAL {
            self.topics_checked_at = Instant::now();
            self.task.setup.health.set_missing_topic(self.missing_topic(consumer), now_ms());
        }

        if self.has_failed_flush {
            return;
        }
        let assigned = if is_starved { consumer.assignment() } else { Vec::new() };
        let health = &self.task.setup.health;
        match assigned.iter().find(|partition| consumer.lag(partition).is_some_and(|lag| lag > 0)) {
            None => health.advance(now_ms()),
            Some(partition) if self.paused.contains(partition) => {
                health.block(format_args!("records wait in {partition}, which the sink has paused"));
            }
            Some(partition) => {
                health.block(format_args!("records wait in {partition}, but cannot be fetched"))
            }
        }
    }

    /// Returns one of the sink's topics that does not exist. A topic that was deleted is preferred to one that has not
    /// been created yet.
    fn missing_topic(&self, consumer: &Consumer) -> Option<MissingTopic> {
        let metadata = consumer.cluster().metadata();
        let is_missing = |name: &&String| {
            metadata
                .topics
                .get(name.as_str())
                .is_none_or(|topic| topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        };

        let setup = &self.task.setup;
        let missing = |name: &String| MissingTopic {
            name: name.clone(),
            was_read: setup.listener.has_topic(&setup.id, name),
        };
        self.task
            .config
            .list("topics")
            .iter()
            .filter(is_missing)
            .map(missing)
            .min_by_key(|topic| !topic.was_read)
    }
}
