//! The task that sends a share consumer's requests to the leaders and keeps its metadata fresh.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{LeaderEpoch, NodeId, TopicId};
use protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use protocol::messages::share_fetch_request::ShareFetchRequest;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::Shared;
use super::acknowledgement::PartitionKey;
use super::acquired_records::Decoder;
use super::options::ShareConsumerOptions;
use super::request_manager::{PartitionResponse, Response};
use super::session::Request;
use crate::cluster::{Broker, Cluster};
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// The first version of ShareFetch with acquire modes (KIP-1206).
const FIRST_VERSION_WITH_ACQUIRE_MODE: i16 = 2;

pub(super) struct ShareFetchDriver {
    cluster: Cluster,
    shared: Arc<Shared>,
    decoder: Decoder,
    /// The connection of each open session.
    connections: HashMap<NodeId, Connection>,
    requests: JoinSet<(NodeId, Result<(Connection, Response)>)>,
    /// Holds at most one task, which refreshes the metadata and then sleeps for the retry backoff.
    refresh: JoinSet<()>,
}

impl ShareFetchDriver {
    pub(super) fn new(cluster: Cluster, options: &ShareConsumerOptions, shared: Arc<Shared>) -> Self {
        let (decoder, connections) = (Decoder::new(options.check_crcs), HashMap::new());
        Self { cluster, shared, decoder, connections, requests: JoinSet::new(), refresh: JoinSet::new() }
    }

    /// Runs until all sessions are closed, or the consumer is dropped.
    pub(super) async fn run(mut self) {
        let mut changes = self.cluster.changes();
        loop {
            let now = Instant::now();
            let plan = self.shared.state().plan(now, &self.cluster.metadata());
            if plan.is_closed {
                return;
            }

            let stale_at = self.cluster.stale_at();
            if plan.needs_metadata || stale_at <= now {
                self.refresh();
            }

            // `is_open` means that the request continues a share session, and so must use that session's connection.
            for (node, is_open, request) in plan.requests {
                let connection = self.connections.remove(&node).filter(|_| is_open);
                let cluster = self.cluster.clone();
                self.requests.spawn(async move { (node, send(&cluster, node, connection, request).await) });
            }

            // Metadata that is already stale sets no wake time, because the loop would spin until the refresh has
            // ended.
            let wake = plan.wake.into_iter().chain((stale_at > now).then_some(stale_at)).min();
            tokio::select! {
                () = self.shared.work.notified() => {}
                _ = changes.changed() => {}
                Some(Ok((node, result))) = self.requests.join_next() => self.on_response(node, result),
                Some(_) = self.refresh.join_next() => {}
                () = sleep_until(wake.unwrap_or(now)), if wake.is_some() => {}
            }
        }
    }

    fn on_response(&mut self, node: NodeId, result: Result<(Connection, Response)>) {
        let response = result.map(|(connection, response)| {
            self.connections.insert(node, connection);
            response
        });
        let is_stale = self.shared.state().on_response(Instant::now(), node, response, &mut self.decoder);
        self.shared.arrived.notify_waiters();
        if is_stale {
            self.refresh();
        }
    }

    /// Starts a metadata refresh, unless one is in flight or in its backoff.
    fn refresh(&mut self) {
        if self.refresh.is_empty() {
            let cluster = self.cluster.clone();
            self.refresh.spawn(async move {
                if let Err(error) = cluster.refresh().await {
                    tracing::debug!(%error, "metadata request failed");
                }
                tokio::time::sleep(cluster.options().retry_backoff).await;
            });
        }
    }
}

/// Sends a request on the session's connection, or on the pooled fetch connection for a new session. Returns the
/// connection too, because the session is bound to it.
async fn send(
    cluster: &Cluster,
    node: NodeId,
    connection: Option<Connection>,
    request: Request,
) -> Result<(Connection, Response)> {
    let connection = match connection {
        Some(connection) => connection,
        None => cluster.fetch_connection(node).await?,
    };
    let response = match request {
        Request::Fetch(request) => fetch(cluster, &connection, &request).await?,
        Request::Acknowledge(request) => acknowledge(cluster, &connection, &request).await?,
    };
    Ok((connection, response))
}

/// Sends a ShareFetch request, and applies the leader hints of its response. Each row of the result has two outcomes:
/// that of the acknowledgements which the request carried, and that of the fetch.
async fn fetch(cluster: &Cluster, connection: &Connection, request: &ShareFetchRequest) -> Result<Response> {
    // Mode 0 is the default, `batch_optimized`, which every version supports. Mode 1 is `record_limit`.
    if request.share_acquire_mode != 0
        && connection.version_of::<ShareFetchRequest>()? < FIRST_VERSION_WITH_ACQUIRE_MODE
    {
        return Err(Error::Unsupported(
            "The server does not support share.acquire.mode=record_limit.".to_owned(),
        ));
    }

    // The leader may hold the request for `max_wait_ms`, so that time is added to the request timeout.
    let time = cluster.options().request_timeout + millis(request.max_wait_ms).unwrap_or_default();
    let response = connection.call(request, time).await?;
    Error::check(response.error_code, response.error_message)?;

    let endpoints = response.node_endpoints.into_iter();
    let brokers: Vec<_> = endpoints
        .map(|node| Broker { id: NodeId(node.node_id), host: node.host, port: node.port, rack: node.rack })
        .collect();
    let mut rows = Vec::new();
    for topic in response.responses {
        for row in topic.partitions {
            let key = (TopicId(topic.topic_id), row.partition_index);
            learn_leader(
                cluster,
                key,
                (row.current_leader.leader_id, row.current_leader.leader_epoch),
                &brokers,
            );
            let fetched = Error::check(row.error_code, row.error_message).and_then(|()| {
                let bytes = row.records.to_bytes().map_err(|error| Error::Corrupt(error.to_string()))?;
                Ok((bytes, row.acquired_records))
            });
            let acknowledged = Error::check(row.acknowledge_error_code, row.acknowledge_error_message);
            rows.push(PartitionResponse { key, acknowledged, fetched });
        }
    }
    Ok(Response { is_fetch: true, lock_timeout: millis(response.acquisition_lock_timeout_ms), rows })
}

async fn acknowledge(
    cluster: &Cluster,
    connection: &Connection,
    request: &ShareAcknowledgeRequest,
) -> Result<Response> {
    let response = connection.call(request, cluster.options().request_timeout).await?;
    Error::check(response.error_code, response.error_message)?;

    let mut rows = Vec::new();
    for topic in response.responses {
        rows.extend(topic.partitions.into_iter().map(|row| PartitionResponse {
            key: (TopicId(topic.topic_id), row.partition_index),
            acknowledged: Error::check(row.error_code, row.error_message),
            fetched: Ok(Default::default()),
        }));
    }
    Ok(Response { is_fetch: false, lock_timeout: millis(response.acquisition_lock_timeout_ms), rows })
}

/// Adopts a leader that a response names (KIP-951). The leader fields default to 0, which is a valid node ID, so a
/// leader counts only if the response also has its endpoint.
fn learn_leader(cluster: &Cluster, key: PartitionKey, (leader, epoch): (i32, i32), brokers: &[Broker]) {
    let Some(broker) = brokers.iter().find(|broker| broker.id.0 == leader) else { return };
    if let Some(name) = cluster.metadata().name_of(key.0) {
        let partition = TopicPartition::new(name.clone(), key.1);
        cluster.learn_leader(&partition, key.0, broker.id, LeaderEpoch(epoch), Some(broker.clone()));
    }
}

/// Returns the duration for a positive number of milliseconds, and otherwise `None`.
pub(super) fn millis(ms: i32) -> Option<Duration> {
    (ms > 0).then(|| Duration::from_millis(ms as u64))
}
