//! Watches a topic that is followed or written, because clients report neither new partitions nor an unreachable cluster.

use std::time::Duration;

use client::Admin;
use tokio::sync::watch;

use crate::{ErrorKind, Result, Session, offset_snapshot};

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Status {
    /// `None` while the topic is missing or cannot be described.
    pub(super) topic_id: Option<String>,
    pub(super) partitions: Vec<i32>,
    /// Why records may not arrive.
    pub(super) trouble: Option<String>,
}

/// Reports why a topic cannot be written. Clones share one background check, which ends when all are dropped.
#[derive(Clone)]
pub struct TopicWatch(watch::Receiver<Status>);

impl TopicWatch {
    /// Begins to watch.
    ///
    /// # Errors
    /// An unreachable cluster.
    pub async fn start(session: &Session, topic: &str) -> Result<Self> {
        Ok(Self(start(session.admin().await?.clone(), topic.to_owned())))
    }

    /// The trouble at the last check.
    pub fn trouble(&self) -> Option<String> {
        self.0.borrow().trouble.clone()
    }

    /// Calls `report` whenever the trouble changes.
    pub async fn report_changes(mut self, report: impl Fn(Option<&str>)) {
        let mut reported = None;
        while self.0.changed().await.is_ok() {
            let trouble = self.trouble();
            if trouble != reported {
                report(trouble.as_deref());
                reported = trouble;
            }
        }
    }
}

/// Watches until the receiver is dropped.
pub(super) fn start(admin: Admin, topic: String) -> watch::Receiver<Status> {
    let (sender, receiver) = watch::channel(Status::default());
    tokio::spawn(async move {
        let repeat = async {
            loop {
                tokio::time::sleep(INTERVAL).await;
                sender.send_replace(status(&admin, &topic).await);
            }
        };
        tokio::select! {
            () = sender.closed() => {}
            () = repeat => {}
        }
    });
    receiver
}

async fn status(admin: &Admin, name: &str) -> Status {
    let trouble = match tokio::time::timeout(TIMEOUT, offset_snapshot::layout_of(admin, name)).await {
        Ok(Ok(topic)) => {
            let offline = topic.partitions.iter().find(|(_, partition)| partition.leader.is_none());
            let trouble = offline.map(|(index, _)| format!("Partition {index} has no leader."));
            let partitions = topic.partitions.keys().copied().collect();
            return Status { topic_id: Some(topic.id.to_string()), partitions, trouble };
        }
        Ok(Err(error)) if error.kind != ErrorKind::Unavailable => error.message,
        _ => "The cluster does not respond. Reconnecting.".to_owned(),
    };
    Status { trouble: Some(trouble), ..Status::default() }
}
