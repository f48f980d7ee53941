//! Spreads the materialized views over the servers. The servers form one consumer group that subscribes to the
//! changelogs, and each runs the views whose changelogs it is assigned. No records are read through the group.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Consumer;
use client::consumer::{Assignor, GroupProtocol, Membership};

use crate::server::Server;

const SESSION_TIMEOUT_MS: i64 = 10_000;
/// The interval is short, because a new view waits for a heartbeat of every server.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Election {
    consumer: Consumer,
    subscribed: BTreeSet<String>,
    has_joined: bool,
}

impl Election {
    pub(super) async fn join(server: &Server) -> client::error::Result<Self> {
        let mut options = server.0.client.consumer();
        let group = &mut options.group;
        group.group_id = Some(format!("_confluent-ksql-{}views", server.0.options.service_id));
        // A server that restarts takes its views back without waiting for its old session to end.
        group.group_instance_id = Some(format!("ottla-sql-{:x}", server.0.tables.peers.id()));
        group.protocol = GroupProtocol::Classic;
        group.assignors = Some(vec![Assignor::CooperativeSticky]);
        group.session_timeout = Some(Duration::from_millis(
            server.0.properties.number("session.timeout.ms", SESSION_TIMEOUT_MS).unsigned_abs(),
        ));
        group.heartbeat_interval = Some(HEARTBEAT_INTERVAL);
        group.enable_auto_commit = false;
        Ok(Self { consumer: options.build().await?, subscribed: BTreeSet::new(), has_joined: false })
    }

    /// Applies for these changelogs, and takes part in the group for a while.
    pub(super) async fn poll(
        &mut self,
        changelogs: BTreeSet<String>,
        wait: Duration,
    ) -> client::error::Result<()> {
        if changelogs != self.subscribed {
            self.consumer.subscribe(changelogs.iter().map(String::as_str))?;
            self.subscribed = changelogs;
        }
        self.consumer.poll(wait).await?;

        // The coordinator ignores the subscription of a static member that returns, so one rebalance is forced after
        // joining.
        if !self.has_joined && self.consumer.group_metadata().is_some_and(|group| !group.member_id.is_empty())
        {
            self.has_joined = true;
            self.consumer.enforce_rebalance("the views may have changed")?;
        }

        self.consumer.pause(&self.consumer.assignment())
    }

    /// The changelogs of the views that this server is to run.
    pub(super) fn won(&self) -> BTreeSet<String> {
        let first = self.consumer.assignment().into_iter().filter(|assigned| assigned.partition.0 == 0);
        first.map(|assigned| assigned.topic.to_string()).collect()
    }

    pub(super) async fn leave(self) {
        if let Err(error) = self.consumer.close_with(Membership::Leave, LEAVE_TIMEOUT).await {
            tracing::warn!(%error, "other servers take over the views only after the session timeout");
        }
    }
}
