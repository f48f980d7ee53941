//! Watches the topic of a scan that follows it, because a consumer reports neither new partitions nor an unreachable cluster.

use std::time::Duration;

use client::Admin;
use tokio::sync::watch;

use crate::{ErrorKind, offset_snapshot};

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Status {
    pub(super) partitions: Vec<i32>,
    /// Why records may not arrive.
    pub(super) trouble: Option<String>,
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
            return Status { partitions: topic.partitions.keys().copied().collect(), trouble };
        }
        Ok(Err(error)) if error.kind != ErrorKind::Unavailable => error.message,
        _ => "The cluster does not respond. Reconnecting.".to_owned(),
    };
    Status { partitions: Vec::new(), trouble: Some(trouble) }
}
