//! The consumer's fetch task: keeps a Fetch request in flight to each leader or preferred read replica,
//! buffers the responses and resolves fetch positions.
//!
//! Invariant: a consumer awaits at most one Fetch response per broker (asserted when the request completes).
//! A broker serves a connection's requests in order, so a second Fetch would only wait behind the first. A
//! request that has timed out is no longer awaited, although the broker may still hold it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset, ProducerId, TopicId};
use protocol::messages::fetch_response::{FetchResponse, NodeEndpoint, PartitionData};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::Shared;
use super::completed_fetch::{CompletedFetch, scan_batches};
use super::fetch_request::{fetch_request, fetch_version, send_fetch};
use super::fetch_session::{FetchSessionHandler, PartitionFetchData};
use super::group::{Group, OffsetAndMetadata};
use super::options::ConsumerOptions;
use super::subscription_state::{Position, TopicPartitionState};
use crate::admin::{OffsetSpec, list_offsets_once};
use crate::cluster::{Backoff, Broker, Cluster};
use crate::connection::Connection;
use crate::error::{Error, Result, is_stale_metadata};
use crate::record::TopicPartition;

/// The Fetch wait time used when a broker's paused or fully buffered partitions are omitted from the request,
/// so that they do not wait for `fetch.max.wait.ms` once they are fetchable again.
const SHORT_WAIT: Duration = Duration::from_millis(20);

pub(super) struct Fetcher {
    cluster: Cluster,
    options: ConsumerOptions,
    shared: Arc<Shared>,
    /// The consumer group, used to look up committed offsets.
    group: Option<Arc<Group>>,
    brokers: HashMap<NodeId, BrokerFetchState>,
    events: mpsc::UnboundedReceiver<FetcherEvent>,
    event_sender: mpsc::UnboundedSender<FetcherEvent>,
    /// Whether a metadata refresh is in flight.
    refreshing: bool,
    /// The earliest time for the next metadata refresh.
    refresh_after: Instant,
    refresh_backoff: Backoff,
}

/// The connection, fetch session and backoff for one broker.
struct BrokerFetchState {
    connection: Option<Connection>,
    session: FetchSessionHandler,
    /// Whether a Fetch request or a connection attempt is in flight.
    in_flight: bool,
    not_before: Option<Instant>,
    backoff: Backoff,
}

/// The position version and fetch offset of each partition when its request was sent.
type RequestedPositions = BTreeMap<TopicPartition, (u64, Offset)>;

/// The result of a request that the fetcher has spawned. Each `u64` is the partition's position version when the
/// request was sent; a result for an older version is ignored.
enum FetcherEvent {
    Connected(NodeId, Result<Connection>),
    Fetched(NodeId, RequestedPositions, Result<FetchResponse>),
    Resolved(Vec<(TopicPartition, u64, Result<Offset>)>),
    Committed(Vec<(TopicPartition, u64)>, Result<HashMap<TopicPartition, Option<OffsetAndMetadata>>>),
    Refreshed(Result<()>),
}

impl Fetcher {
    pub(super) fn new(
        cluster: Cluster,
        options: ConsumerOptions,
        shared: Arc<Shared>,
        group: Option<Arc<Group>>,
    ) -> Self {
        let (event_sender, events) = mpsc::unbounded_channel();
        Self {
            refresh_backoff: cluster.backoff(),
            cluster,
            options,
            shared,
            group,
            brokers: HashMap::new(),
            events,
            event_sender,
            refreshing: false,
            refresh_after: Instant::now(),
        }
    }

    /// Runs until dropping the consumer aborts the task.
    pub(super) async fn run(mut self) {
        loop {
            let wake = self.send_requests();
            tokio::select! {
                () = self.shared.wakeup.notified() => {}
                event = self.events.recv() => {
                    self.handle_event(event.expect("this task holds a sender of its own channel"));
                    while let Ok(event) = self.events.try_recv() {
                        self.handle_event(event);
                    }
                    self.shared.application_wakeup.notify_waiters();
                }
                () = sleep_until(wake) => {}
            }
        }
    }

    /// Starts all possible fetches and offset lookups, and returns the time of the next deadline.
    fn send_requests(&mut self) -> Instant {
        let now = Instant::now();
        let metadata = self.cluster.metadata();
        let prefetch_bytes = self.options.max_partition_fetch_bytes;
        let plan = self.shared.state().plan(now, &metadata, prefetch_bytes);

        // A `poll` that waits for records is woken, so that it can return the error.
        if plan.has_new_error {
            self.shared.application_wakeup.notify_waiters();
        }

        let stale = plan.needs_metadata || now >= self.cluster.stale_at();
        if stale {
            self.refresh(now);
        }

        // The task also wakes when the next metadata refresh is due.
        let next_refresh = match (self.refreshing, stale) {
            (true, _) => now + self.options.client.metadata_max_age,
            (false, true) => self.refresh_after,
            (false, false) => self.cluster.stale_at(),
        };
        let mut wake = plan.wake.map_or(next_refresh, |at| at.min(next_refresh));

        // The `unresolved` partitions get their position from ListOffsets, and the `committed` ones from the group's
        // committed offsets.
        if !plan.unresolved.is_empty() {
            self.resolve(plan.unresolved);
        }
        if !plan.committed.is_empty() {
            self.fetch_committed_offsets(plan.committed);
        }

        for (node, wanted) in plan.fetches {
            // A broker is in `omitted` if one of its partitions is paused or has a full buffer. That partition can
            // only join the next Fetch, so this one must not wait long for data.
            let use_short_wait = plan.omitted.contains(&node);
            if let Some(at) = self.fetch(now, node, wanted, use_short_wait) {
                wake = wake.min(at);
            }
        }
        wake
    }

    /// Sends a Fetch request to a broker, or connects to the broker first. Does nothing while a request or a
    /// connection attempt is in flight. If the broker is in backoff, sends nothing and returns when the backoff ends;
    /// otherwise returns `None`. With `use_short_wait`, the broker may hold the request for at most `SHORT_WAIT`.
    fn fetch(
        &mut self,
        now: Instant,
        node: NodeId,
        wanted: BTreeMap<TopicPartition, PartitionFetchData>,
        use_short_wait: bool,
    ) -> Option<Instant> {
        let broker_state =
            self.brokers.entry(node).or_insert_with(|| BrokerFetchState::new(self.cluster.backoff()));
        if broker_state.in_flight {
            return None;
        }
        if let Some(at) = broker_state.not_before.filter(|at| *at > now) {
            return Some(at);
        }

        broker_state.in_flight = true;
        let connection =
            broker_state.connection.as_ref().filter(|connection| !connection.is_broken()).cloned();
        let (event_sender, cluster) = (self.event_sender.clone(), self.cluster.clone());
        let Some(connection) = connection else {
            // A new connection starts a new fetch session, so its first Fetch is a full one.
            broker_state.session = FetchSessionHandler::default();
            tokio::spawn(async move {
                let _ =
                    event_sender.send(FetcherEvent::Connected(node, cluster.fetch_connection(node).await));
            });
            return None;
        };

        // The response is later compared with these position versions and offsets, to detect a seek in the meantime.
        let state = self.shared.state();
        let requested = wanted.iter().filter_map(|(partition, wanted)| {
            let version = state.partitions.get(partition)?.version;
            Some((partition.clone(), (version, wanted.offset)))
        });
        let requested: RequestedPositions = requested.collect();

        // An incremental response omits a partition with no records and an unchanged high watermark, even if the
        // consumer has discarded that high watermark since. Only a full fetch brings it back.
        let lacks_end = |partition| {
            state.partitions.get(partition).is_some_and(|assigned| assigned.high_watermark == Offset::NONE)
        };
        if wanted.keys().any(|partition| lacks_end(partition) && broker_state.session.contains(partition)) {
            broker_state.session.reset_to_full_fetch();
        }
        drop(state);

        let wait = if use_short_wait {
            SHORT_WAIT.min(self.options.fetch_max_wait)
        } else {
            self.options.fetch_max_wait
        };
        let version = fetch_version(&connection, &wanted);
        let request = fetch_request(&self.options, broker_state.session.build(wanted), wait);
        tracing::trace!(%node, ?request, "fetching");
        // The broker may delay the response by `wait`, so the request timeout is added to that.
        let time = self.options.client.request_timeout + wait;

        tokio::spawn(async move {
            let response = match version {
                Ok(version) => send_fetch(&cluster, &connection, (version, &request), time).await,
                Err(error) => Err(error),
            };
            let _ = event_sender.send(FetcherEvent::Fetched(node, requested, response));
        });
        None
    }

    /// Starts a metadata refresh, unless one is in flight or its backoff has not ended.
    fn refresh(&mut self, now: Instant) {
        if self.refreshing || now < self.refresh_after {
            return;
        }
        self.refreshing = true;
        let (cluster, event_sender) = (self.cluster.clone(), self.event_sender.clone());
        tokio::spawn(async move {
            let _ = event_sender.send(FetcherEvent::Refreshed(cluster.refresh().await));
        });
    }

    /// Starts the ListOffsets requests that turn these lookups into positions.
    fn resolve(&mut self, unresolved: Vec<(TopicPartition, OffsetSpec, u64)>) {
        let (cluster, event_sender) = (self.cluster.clone(), self.event_sender.clone());
        let isolation = self.options.isolation_level.code();
        tokio::spawn(async move {
            let requested =
                unresolved.iter().map(|(partition, spec, _)| (partition.clone(), *spec)).collect();
            let mut listed = list_offsets_once(&cluster, requested, isolation).await;
            let results = unresolved.into_iter().map(|(partition, _, version)| {
                let unknown = || Err(Error::refused(ErrorCode::LEADER_NOT_AVAILABLE, None));
                let result = listed.remove(&partition).unwrap_or_else(unknown);
                (partition, version, result.map(|listed| listed.offset))
            });
            let _ = event_sender.send(FetcherEvent::Resolved(results.collect()));
        });
    }

    /// Starts an OffsetFetch request for the partitions' committed offsets.
    fn fetch_committed_offsets(&mut self, partitions: Vec<(TopicPartition, u64)>) {
        let group = self.group.clone().expect("only a group has committed offsets");
        let (cluster, event_sender) = (self.cluster.clone(), self.event_sender.clone());
        tokio::spawn(async move {
            let names: Vec<_> = partitions.iter().map(|(partition, _)| partition.clone()).collect();
            let committed = group.fetch_committed_once(&cluster, &names).await;
            let _ = event_sender.send(FetcherEvent::Committed(partitions, committed));
        });
    }

    fn handle_event(&mut self, event: FetcherEvent) {
        match event {
            FetcherEvent::Connected(node, connection) => self.on_connected(node, connection),
            FetcherEvent::Fetched(node, requested, response) => self.on_fetched(node, requested, response),
            FetcherEvent::Resolved(results) => self.on_resolved(results),
            FetcherEvent::Committed(requested, committed) => self.on_committed(requested, committed),
            FetcherEvent::Refreshed(result) => {
                self.refreshing = false;
                if result.is_ok() {
                    self.refresh_backoff.reset();
                }
                self.refresh_after = Instant::now() + self.refresh_backoff.next();
            }
        }
    }

    fn on_connected(&mut self, node: NodeId, connection: Result<Connection>) {
        let Some(broker_state) = self.brokers.get_mut(&node) else { return };
        assert!(broker_state.in_flight, "a broker has one fetch or connection attempt at a time");
        broker_state.in_flight = false;
        match connection {
            Ok(connection) => broker_state.connection = Some(connection),
            Err(error) => {
                tracing::warn!(%node, %error, "broker cannot be reached");
                broker_state.not_before = Some(Instant::now() + broker_state.backoff.next());
                self.shared.state().clear_preferred_replica_on(node);
                if !error.retriable() {
                    self.fail_partitions(&self.led_by(node), &error);
                }
                self.refresh(Instant::now());
            }
        }
    }

    /// Moves each partition to its committed offset, or to its initial position if the group has none. `requested` has
    /// each partition's position version at the time of the lookup. A partition that has been unassigned or
    /// repositioned since then is skipped.
    fn on_committed(
        &mut self,
        requested: Vec<(TopicPartition, u64)>,
        committed: Result<HashMap<TopicPartition, Option<OffsetAndMetadata>>>,
    ) {
        if committed.as_ref().is_err_and(Error::needs_metadata) {
            self.refresh(Instant::now());
        }

        let mut state = self.shared.state();
        for (partition, version) in requested {
            // The initial position follows `auto.offset.reset`, except that `latest` does not skip the records of a
            // re-created topic or an added partition.
            let initial = state.initial_position(&partition, self.options.auto_offset_reset);
            let Some(assigned) = state.partitions.get_mut(&partition) else { continue };
            if assigned.version != version {
                continue;
            }
            assigned.resolving = false;

            match committed.as_ref().map(|all| all.get(&partition).cloned().flatten()) {
                Ok(Some(committed)) => {
                    // `move_to` clears both epochs, so they are set after it. The next Fetch carries the committed
                    // epoch, by which the broker detects a log that was truncated since the commit.
                    assigned.move_to(Position::At(committed.offset), version);
                    assigned.position_epoch = committed.leader_epoch;
                    assigned.last_fetched_epoch = committed.leader_epoch;
                }
                Ok(None) => assigned.move_to(initial, version),
                Err(error) if error.retriable() => {
                    assigned.not_before = Some(Instant::now() + self.options.client.retry_backoff);
                }
                Err(error) => assigned.error = Some(error.clone()),
            }
        }
    }

    /// Applies the results of offset lookups, and schedules a retry for those with a retriable error.
    fn on_resolved(&mut self, results: Vec<(TopicPartition, u64, Result<Offset>)>) {
        let mut stale = false;
        let backoff = self.options.client.retry_backoff;
        let mut state = self.shared.state();
        for (partition, version, result) in results {
            let Some(assigned) = state.partitions.get_mut(&partition) else { continue };
            if assigned.version != version {
                continue;
            }
            assigned.resolving = false;

            match result {
                // No record has a timestamp at or after the requested one, so the consumer starts at the end.
                Ok(Offset::NONE) => assigned.move_to(Position::Unresolved(OffsetSpec::Latest), version),
                Ok(offset) => assigned.move_to(Position::At(offset), version),
                Err(error) if error.retriable_read() => {
                    stale |= error.needs_metadata();
                    assigned.not_before = Some(Instant::now() + backoff);
                }
                Err(error) => assigned.error = Some(error.at(&partition, Offset::NONE)),
            }
        }

        drop(state);
        if stale {
            self.refresh(Instant::now());
        }
    }

    /// Handles the outcome of a Fetch request: first a failed request, then a top-level error, then the partitions.
    fn on_fetched(&mut self, node: NodeId, requested: RequestedPositions, response: Result<FetchResponse>) {
        let Some(broker_state) = self.brokers.get_mut(&node) else { return };
        tracing::trace!(%node, ?response, "fetched");
        assert!(broker_state.in_flight, "a broker has one fetch or connection attempt at a time");
        broker_state.in_flight = false;

        let response = match response {
            Ok(response) => response,
            Err(error) => {
                tracing::warn!(%node, %error, "fetch failed");
                broker_state.session.reset_to_full_fetch();
                broker_state.not_before = Some(Instant::now() + broker_state.backoff.next());

                // Partitions that used this broker as their preferred read replica go back to their leader.
                self.shared.state().clear_preferred_replica_on(node);
                if !error.retriable() {
                    self.fail_partitions(&requested, &error);
                }
                return self.refresh(Instant::now());
            }
        };

        // The session returns false after a top-level error, and the partitions are then ignored. An error of the
        // session itself needs no backoff, because the full fetch that follows cures it.
        let code = response.error_code;
        if !broker_state.session.handle_response(code, response.session_id) {
            tracing::debug!(%node, %code, "fetch session begins anew");
            if !is_fetch_session_error(code) {
                broker_state.not_before = Some(Instant::now() + broker_state.backoff.next());
                if !is_retriable_fetch_error(code) {
                    self.fail_partitions(&requested, &Error::refused(code, None));
                }
                self.refresh(Instant::now());
            }
            return;
        }

        broker_state.backoff.reset();
        broker_state.not_before = None;

        // Newer responses identify topics only by ID, so the session supplies their names.
        let mut rows = Vec::new();
        for topic in response.responses {
            let name = match topic.topic.is_empty() {
                true => broker_state.session.name_of(TopicId(topic.topic_id)),
                false => Some(topic.topic.into()),
            };
            let Some(name) = name else { continue };
            for row in topic.partitions {
                let partition = TopicPartition::new(name.clone(), row.partition_index);
                rows.push((broker_state.session.topic_id(&partition), partition, row));
            }
        }
        self.handle_partitions(&requested, rows, &response.node_endpoints);
    }

    /// Returns the assigned partitions that `node` leads.
    fn led_by(&self, node: NodeId) -> RequestedPositions {
        let (metadata, state) = (self.cluster.metadata(), self.shared.state());
        let led = state.partitions.iter().filter(|(partition, _)| metadata.leader(partition) == Some(node));
        led.map(|(partition, assigned)| (partition.clone(), (assigned.version, assigned.fetch_offset)))
            .collect()
    }

    /// Sets a non-retriable error on the partitions, except those whose position version has changed.
    fn fail_partitions(&self, requested: &RequestedPositions, error: &Error) {
        let mut state = self.shared.state();
        for (partition, (version, offset)) in requested {
            let assigned = state.partitions.get_mut(partition);
            if let Some(assigned) = assigned.filter(|assigned| assigned.version == *version) {
                assigned.error = Some(error.clone().at(partition, *offset));
            }
        }
    }

    /// Applies the partitions of a Fetch response, each with the topic ID that it was requested with.
    fn handle_partitions(
        &mut self,
        requested: &RequestedPositions,
        rows: Vec<(TopicId, TopicPartition, PartitionData)>,
        endpoints: &[NodeEndpoint],
    ) {
        let mut stale = false;
        let shared = self.shared.clone();
        let mut state = shared.state();
        for (topic_id, partition, row) in rows {
            // A leader hint (KIP-951) is useful even if the partition's data is discarded below.
            let leader = row.current_leader.leader_id;
            if leader >= 0 {
                let endpoint = endpoints.iter().find(|endpoint| endpoint.node_id == leader).map(broker);
                let epoch = LeaderEpoch(row.current_leader.leader_epoch);
                self.cluster.learn_leader(&partition, topic_id, NodeId(leader), epoch, endpoint);
            }

            // The data is outdated if the partition was unassigned or repositioned since the request was sent.
            let current =
                state.partitions.get(&partition).map(|assigned| (assigned.version, assigned.fetch_offset));
            if current.is_none() || current.as_ref() != requested.get(&partition) {
                continue;
            }

            // The data is also dropped if the consumer now knows the topic by another ID than the one requested, which
            // means that the topic was re-created.
            if row.error_code.is_none() && !state.adopt_topic_id(&partition.topic, topic_id) {
                continue;
            }

            if let Some(assigned) = state.partitions.get_mut(&partition) {
                stale |= self.handle_partition(&partition, assigned, row);
            }
        }

        drop(state);
        if stale {
            self.refresh(Instant::now());
        }
    }

    /// Applies one partition of a Fetch response. Returns whether the metadata is stale.
    fn handle_partition(
        &self,
        partition: &TopicPartition,
        assigned: &mut TopicPartitionState,
        row: PartitionData,
    ) -> bool {
        match row.error_code {
            // The leader sends the consumer to another replica (KIP-392). The ID is -1 if there is none.
            ErrorCode::NONE if row.preferred_read_replica >= 0 => {
                let (preferred_replica, now) = (NodeId(row.preferred_read_replica), Instant::now());
                assigned.set_preferred_replica(preferred_replica, now + self.options.client.metadata_max_age);

                // If the metadata lacks that broker, the partition backs off while the metadata is refreshed.
                let is_unknown = !self.cluster.metadata().brokers.contains_key(&preferred_replica);
                assigned.not_before = is_unknown.then(|| now + self.options.client.retry_backoff);
                is_unknown
            }
            ErrorCode::NONE => {
                assigned.high_watermark = Offset(row.high_watermark);
                assigned.last_stable_offset = Offset(row.last_stable_offset);

                // A diverging epoch, which is otherwise -1, means that the log was truncated below the fetch offset.
                if row.diverging_epoch.epoch >= 0 {
                    self.on_truncated(partition, assigned, Offset(row.diverging_epoch.end_offset));
                } else if let Err(error) = self.take_records(assigned, row) {
                    // The fetch offset already points past the valid batches that were buffered.
                    assigned.error = Some(error.at(partition, assigned.fetch_offset));
                }
                false
            }
            // A preferred read replica may lag behind the leader, so retry on the leader before resetting. The guard
            // switches back to the leader, and is true if a preferred replica was in use.
            ErrorCode::OFFSET_OUT_OF_RANGE if assigned.clear_preferred_replica() => {
                assigned.not_before = Some(Instant::now() + self.options.client.retry_backoff);
                false
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                tracing::warn!(%partition, offset = %assigned.fetch_offset, "fetch position is out of range");
                self.reset(partition, assigned);
                false
            }
            code if is_retriable_fetch_error(code) => {
                tracing::debug!(%partition, %code, "fetching again");
                assigned.clear_preferred_replica();
                assigned.not_before = Some(Instant::now() + self.options.client.retry_backoff);
                is_stale_metadata(code)
            }
            code => {
                assigned.error = Some(Error::refused(code, None).at(partition, assigned.fetch_offset));
                false
            }
        }
    }

    /// Buffers the complete, valid batches of a partition. Corruption after them is returned as an error.
    fn take_records(&self, assigned: &mut TopicPartitionState, row: PartitionData) -> Result<()> {
        let Some(records) = row.records.filter(|records| !records.is_empty()) else { return Ok(()) };
        let bytes = records.to_bytes().map_err(|error| Error::Corrupt(error.to_string()))?;

        let (end, scan_result) = scan_batches(&bytes);
        let Some(end) = end else {
            return scan_result
                .and(Err(Error::Corrupt("a fetch response has no complete record batch".to_owned())));
        };

        let aborted = row.aborted_transactions.unwrap_or_default().into_iter();
        let aborted = aborted
            .map(|transaction| (ProducerId(transaction.producer_id), Offset(transaction.first_offset)))
            .collect();
        let (isolation, check_crcs) = (self.options.isolation_level, self.options.check_crcs);
        assigned.push(CompletedFetch::new(bytes.slice(..end.length), aborted, isolation, check_crcs), end);
        scan_result
    }

    /// Handles a diverging epoch: the log was truncated to `end` after a leader change (KIP-320).
    fn on_truncated(&self, partition: &TopicPartition, assigned: &mut TopicPartitionState, end: Offset) {
        tracing::warn!(%partition, offset = %assigned.fetch_offset, %end, "the log was truncated");
        if self.options.auto_offset_reset.spec().is_none() {
            let offset = assigned.fetch_offset;
            let text =
                format!("Truncated partition {partition} with fetch offset {offset}: its log ends at {end}");
            assigned.error = Some(Error::Corrupt(text));
            return;
        }

        let position = match assigned.position {
            Position::At(position) => position.min(end),
            _ => end,
        };
        assigned.move_to(Position::At(position), assigned.version);
    }

    /// Handles an out-of-range position as `auto.offset.reset` specifies.
    fn reset(&self, partition: &TopicPartition, assigned: &mut TopicPartitionState) {
        match self.options.auto_offset_reset.spec() {
            Some(spec) => assigned.move_to(Position::Unresolved(spec), assigned.version),
            None => {
                let offset = assigned.fetch_offset;
                let text = format!("Fetch position {offset} is out of range for partition {partition}");
                assigned.error = Some(Error::refused(ErrorCode::OFFSET_OUT_OF_RANGE, Some(text)));
            }
        }
    }
}

impl BrokerFetchState {
    fn new(backoff: Backoff) -> Self {
        Self {
            connection: None,
            session: FetchSessionHandler::default(),
            in_flight: false,
            not_before: None,
            backoff,
        }
    }
}

/// Returns whether a Fetch that failed with `code` may succeed on retry. CORRUPT_MESSAGE is retriable for
/// Produce, where it means damage in transit, but for Fetch it means a corrupt log.
fn is_retriable_fetch_error(code: ErrorCode) -> bool {
    let retriable = code.retriable() && code != ErrorCode::CORRUPT_MESSAGE;
    retriable || is_stale_metadata(code) || code == ErrorCode::UNKNOWN_SERVER_ERROR
}

/// Returns whether `code` only invalidates the fetch session, so that a full Fetch is needed.
fn is_fetch_session_error(code: ErrorCode) -> bool {
    let session_errors = [
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
        ErrorCode::INVALID_FETCH_SESSION_EPOCH,
        ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
    ];
    session_errors.contains(&code)
}

fn broker(endpoint: &NodeEndpoint) -> Broker {
    Broker {
        id: NodeId(endpoint.node_id),
        host: endpoint.host.clone(),
        port: endpoint.port,
        rack: endpoint.rack.clone(),
    }
}
