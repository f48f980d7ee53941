//! How long `ottla consume` waits, and for which topics.

use std::time::Duration;

use operations::{Error, ErrorKind, Result, Session, offset_snapshot};
use tokio::time::Instant;

use super::Command;
use crate::output;

/// How often a topic that does not exist yet is looked for.
pub(super) const TOPIC_INTERVAL: Duration = Duration::from_millis(200);

/// Parses the value of `--timeout`. A number without a unit counts seconds.
pub(super) fn timeout(text: &str) -> Result<Duration, &'static str> {
    let ms =
        operations::time::parse_length(text).or_else(|| operations::time::parse_length(&format!("{text}s")));
    ms.map(|ms| Duration::from_millis(ms.unsigned_abs())).ok_or("expected a time such as 10s or 5m")
}

/// When `--timeout` ends the command.
#[derive(Clone, Copy)]
pub(super) struct Deadline(Option<Instant>);

impl Deadline {
    pub(super) fn after(timeout: Option<Duration>) -> Self {
        Self(timeout.map(|timeout| Instant::now() + timeout))
    }

    pub(super) async fn limit<T>(self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let Some(deadline) = self.0 else { return work.await };
        tokio::time::timeout_at(deadline, work).await.unwrap_or_else(|_| Err(Self::error()))
    }

    pub(super) fn check(self) -> Result<()> {
        if self.0.is_some_and(|deadline| Instant::now() >= deadline) { Err(Self::error()) } else { Ok(()) }
    }

    fn error() -> Error {
        Error::new(ErrorKind::Unavailable, "Stopped at the --timeout.")
    }
}

/// Returns the topics that a following command must wait for, and prints a warning for each.
pub(super) async fn missing_topics<'a>(command: &'a Command, session: &Session) -> Result<Vec<&'a String>> {
    let mut missing = Vec::new();
    for topic in command.topics.iter().filter(|_| command.follows()) {
        if !exists(session, topic).await? {
            output::warn(format!("Topic '{topic}' does not exist. Waiting for it."));
            missing.push(topic);
        }
    }
    Ok(missing)
}

/// Whether a topic exists and each of its partitions has a leader.
pub(super) async fn is_ready(session: &Session, topic: &str) -> Result<bool> {
    match offset_snapshot::layout_of(session.admin().await?, topic).await {
        Ok(layout) => Ok(layout.partitions.values().all(|partition| partition.leader.is_some())),
        Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Unavailable) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn exists(session: &Session, topic: &str) -> Result<bool> {
    match offset_snapshot::layout_of(session.admin().await?, topic).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(false),
        layout => layout.map(|_| true),
    }
}
