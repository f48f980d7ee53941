//! The producer's background task: drains the accumulator, sends Produce requests and handles the responses.
//!
//! Invariant: a producer writes its Produce requests to a connection in the order in which it drained them
//! from the accumulator. Only this task enqueues them; spawned tasks only wait for the responses. There is no
//! order across connections: a broker may handle a request from a failed connection after those on its
//! replacement. The test `every_record_is_appended_once_and_in_order` checks only the resulting log order,
//! with idempotence and under faults.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::error_code::ErrorCode;
use base::ids::{NodeId, Offset, ProducerEpoch, ProducerId};
use protocol::messages::init_producer_id_request::InitProducerIdRequest;
use protocol::messages::produce_request::ProduceRequest;
use protocol::messages::produce_response::ProduceResponse;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use wire::compress::{Compressors, Decompressors};

use super::Shared;
use super::accumulator::{DrainResult, NodeReadiness};
use super::batch::{ProducerBatch, ProducerIdAndEpoch};
use super::options::{Acks, ProducerOptions};
use super::produce_request::{BatchOutcome, FIRST_VERSION_WITH_TOPIC_IDS, batch_outcomes, produce_request};
use super::send_future::BatchAck;
use crate::cluster::{Backoff, Cluster};
use crate::connection::Connection;
use crate::error::{Error, Result, is_stale_metadata};

/// The state of the sender task.
pub(super) struct Sender {
    cluster: Cluster,
    options: ProducerOptions,
    shared: Arc<Shared>,
    leaders: HashMap<NodeId, LeaderConnection>,
    compressors: Compressors,
    decompressors: Decompressors,
    events: mpsc::UnboundedReceiver<SenderEvent>,
    event_sender: mpsc::UnboundedSender<SenderEvent>,
    /// Whether a metadata refresh is in flight. The next one starts no earlier than `refresh_after`.
    refreshing: bool,
    refresh_after: Instant,
    refresh_backoff: Backoff,
    init_producer_id_in_flight: bool,
}

/// The connection to one leader, and its number of in-flight requests.
#[derive(Default)]
struct LeaderConnection {
    connection: Option<Connection>,
    connecting: bool,
    in_flight: usize,
}

/// The result of an operation that the sender spawned.
enum SenderEvent {
    Connected(NodeId, Result<Connection>),
    ProduceCompleted(NodeId, Vec<ProducerBatch>, Result<ProduceResponse>),
    ProducerIdReceived(Result<ProducerIdAndEpoch>),
    Refreshed(Result<()>),
}

impl Sender {
    pub(super) fn new(cluster: Cluster, options: ProducerOptions, shared: Arc<Shared>) -> Self {
        let (event_sender, events) = mpsc::unbounded_channel();
        Self {
            refresh_backoff: cluster.backoff(),
            cluster,
            options,
            shared,
            leaders: HashMap::new(),
            compressors: Compressors::new(),
            decompressors: Decompressors::new(),
            events,
            event_sender,
            refreshing: false,
            refresh_after: Instant::now(),
            init_producer_id_in_flight: false,
        }
    }

    /// Runs until the producer is closed and all batches have completed.
    pub(super) async fn run(mut self) {
        loop {
            let wake = self.send_ready_batches();

            {
                let accumulator = self.shared.accumulator();
                if accumulator.is_closed() && accumulator.is_empty() {
                    return;
                }
            }

            tokio::select! {
                () = self.shared.sender_wakeup.notified() => {}
                event = self.events.recv() => {
                    self.handle_event(event.expect("this task holds a sender of its own channel"));
                    while let Ok(event) = self.events.try_recv() {
                        self.handle_event(event);
                    }
                }
                () = sleep_until(wake) => {}
            }
        }
    }

    /// Sends all ready batches, and returns the time of the next deadline.
    fn send_ready_batches(&mut self) -> Instant {
        loop {
            let plan = self.plan();
            let now = Instant::now();

            for batch in plan.expired {
                self.expire(batch);
            }
            for node in plan.connect {
                self.connect(node);
            }
            if plan.needs_producer_id {
                self.request_producer_id();
            }

            let stale = plan.unknown_leader || now >= self.cluster.stale_at();
            if stale {
                self.refresh(now);
            }

            // A drain takes one batch per partition, so the loop ends only when a drain finds nothing to send.
            if plan.requests.is_empty() {
                // The task also wakes for the next metadata refresh. `refresh_after` is the earliest time at which one
                // may start.
                let next_refresh = match (self.refreshing, stale) {
                    (true, _) => now + self.options.client.metadata_max_age,
                    (false, true) => self.refresh_after,
                    (false, false) => self.cluster.stale_at(),
                };
                return plan.wake.map_or(next_refresh, |wake| wake.min(next_refresh));
            }
            for (node, batches) in plan.requests {
                self.send(node, batches);
            }
        }
    }

    /// Drains the accumulator, given how many more requests each leader's connection can take.
    fn plan(&mut self) -> DrainResult {
        let skip_linger = self.shared.memory_waiters.load(Ordering::Relaxed) > 0;
        let metadata = self.cluster.metadata();
        let (leaders, max_in_flight) = (&self.leaders, self.options.max_in_flight);
        let capacity = |node: NodeId| match leaders.get(&node) {
            Some(leader) if leader.connection.as_ref().is_some_and(|connection| !connection.is_broken()) => {
                if leader.in_flight < max_in_flight {
                    NodeReadiness::Ready
                } else {
                    NodeReadiness::Busy
                }
            }
            _ => NodeReadiness::NotConnected,
        };
        self.shared.accumulator().drain(Instant::now(), &metadata, skip_linger, capacity)
    }

    /// Starts connecting to a leader, unless an attempt is in flight.
    fn connect(&mut self, node: NodeId) {
        let leader = self.leaders.entry(node).or_default();
        if leader.connecting {
            return;
        }
        leader.connecting = true;

        let (cluster, event_sender) = (self.cluster.clone(), self.event_sender.clone());
        tokio::spawn(async move {
            let connection = cluster.connection(node).await;
            let _ = event_sender.send(SenderEvent::Connected(node, connection));
        });
    }

    /// Starts a metadata refresh, unless one is in flight or its backoff has not ended.
    fn refresh(&mut self, now: Instant) {
        if self.refreshing || now < self.refresh_after {
            return;
        }
        self.refreshing = true;
        let (cluster, event_sender) = (self.cluster.clone(), self.event_sender.clone());
        tokio::spawn(async move {
            let _ = event_sender.send(SenderEvent::Refreshed(cluster.refresh().await));
        });
    }

    /// Starts an InitProducerId request unless one is in flight (KIP-98).
    fn request_producer_id(&mut self) {
        if self.init_producer_id_in_flight {
            return;
        }
        self.init_producer_id_in_flight = true;

        let (cluster, event_sender) = (self.cluster.clone(), self.event_sender.clone());
        tokio::spawn(async move {
            let request = InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: i32::MAX,
                ..Default::default()
            };
            let response = cluster.retry("asking for a producer id", || async {
                let response = cluster.call_any(&request).await?;
                Error::check(response.error_code, None)?;
                let (id, epoch) = (ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch));
                Ok(ProducerIdAndEpoch { id, epoch })
            });
            let _ = event_sender.send(SenderEvent::ProducerIdReceived(response.await));
        });
    }

    /// Queues one Produce request on the leader's connection, and spawns a task that reports its result as an event.
    fn send(&mut self, node: NodeId, mut batches: Vec<ProducerBatch>) {
        let leader = self.leaders.get_mut(&node).expect("drain only returns requests for connected leaders");
        let connection =
            leader.connection.clone().expect("drain only returns requests for connected leaders");
        leader.in_flight += 1;

        let records = batches.iter_mut().map(|batch| batch.bytes(&mut self.compressors)).collect();
        let timeout = self.options.request_timeout;
        let mut request = produce_request(&batches, records, &self.options);
        request.transactional_id.clone_from(&self.shared.transactional_id);
        let event_sender = self.event_sender.clone();

        // Sending an event fails only if the sender task has ended, so that failure is ignored here and below.
        let version = match version_for(&connection, &request) {
            Ok(version) => version,
            Err(error) => {
                return drop(event_sender.send(SenderEvent::ProduceCompleted(node, batches, Err(error))));
            }
        };

        // With `acks=0` there is no response, so the request is complete once it is written.
        if self.options.acks == Acks::None {
            let written = connection.begin_unanswered(version, &request);
            tokio::spawn(async move {
                let written = match written {
                    Ok(written) => written.wait().await,
                    Err(error) => Err(error),
                };
                let _ = event_sender.send(SenderEvent::ProduceCompleted(
                    node,
                    batches,
                    written.map(|()| Default::default()),
                ));
            });
            return;
        }

        let response = connection.begin(version, &request);
        tokio::spawn(async move {
            let response = match response {
                Ok(response) => response.wait(timeout).await,
                Err(error) => Err(error),
            };
            let _ = event_sender.send(SenderEvent::ProduceCompleted(node, batches, response));
        });
    }

    fn handle_event(&mut self, event: SenderEvent) {
        match event {
            SenderEvent::Connected(node, connection) => self.on_connected(node, connection),
            SenderEvent::ProduceCompleted(node, batches, response) => {
                self.handle_produce_response(node, batches, response)
            }
            SenderEvent::ProducerIdReceived(producer) => self.handle_producer_id(producer),
            SenderEvent::Refreshed(result) => {
                self.refreshing = false;
                if result.is_ok() {
                    self.refresh_backoff.reset();
                }
                self.refresh_after = Instant::now() + self.refresh_backoff.next();
            }
        }
    }

    fn on_connected(&mut self, node: NodeId, connection: Result<Connection>) {
        let leader = self.leaders.entry(node).or_default();
        leader.connecting = false;
        match connection {
            Ok(connection) => leader.connection = Some(connection),
            Err(error) => {
                tracing::warn!(%node, %error, "leader cannot be reached");
                // Leadership may have moved.
                self.refresh(Instant::now());
            }
        }
    }

    /// Handles the result of InitProducerId. After a timeout the next drain asks again; any other error is fatal.
    fn handle_producer_id(&mut self, producer: Result<ProducerIdAndEpoch>) {
        self.init_producer_id_in_flight = false;
        match producer {
            Ok(producer) => self.shared.accumulator().set_producer_id(producer),
            Err(Error::TimedOut(text)) => tracing::warn!("{text}"),
            Err(error) => {
                let batches = self.shared.accumulator().fail(&error);
                for batch in batches {
                    self.finish(batch, Err(error.clone()));
                }
            }
        }
    }

    fn handle_produce_response(
        &mut self,
        node: NodeId,
        batches: Vec<ProducerBatch>,
        response: Result<ProduceResponse>,
    ) {
        if let Some(leader) = self.leaders.get_mut(&node) {
            leader.in_flight -= 1;
        }

        let batch_outcomes = match response {
            Ok(_) if self.options.acks == Acks::None => {
                let ack = BatchAck { base_offset: Offset::NONE, log_append_time: None };
                vec![BatchOutcome::Delivered(ack); batches.len()]
            }
            Ok(response) => batch_outcomes(&self.cluster, &batches, response),
            Err(error) if error.retriable() => vec![BatchOutcome::Retry(error); batches.len()],
            Err(error) => vec![BatchOutcome::Failed(error); batches.len()],
        };

        for (batch, outcome) in batches.into_iter().zip(batch_outcomes) {
            self.handle_batch_outcome(batch, outcome);
        }
    }

    /// Completes, retries or splits a batch, as its outcome demands.
    fn handle_batch_outcome(&mut self, mut batch: ProducerBatch, outcome: BatchOutcome) {
        match outcome {
            BatchOutcome::Delivered(ack) => self.finish(batch, Ok(ack)),
            BatchOutcome::Retry(error) => {
                // A batch is in doubt if the broker may have appended it despite the error.
                batch.is_in_doubt |= !error.code().is_some_and(precedes_append);
                self.retry(batch, error);
            }

            // A transactional producer cannot bump its own epoch. The batch is retried only if the transaction has not
            // failed, and an earlier batch that is being retried or was skipped explains the gap.
            BatchOutcome::OutOfOrder(error) if self.shared.transactional_id.is_some() => {
                let has_failed = self.shared.delivery_error().is_some();
                if !has_failed && self.shared.accumulator().follows_gap(&batch) {
                    self.retry(batch, error);
                } else {
                    self.finish(batch, Err(error));
                }
            }
            BatchOutcome::OutOfOrder(error) => {
                // This error is expected after an earlier batch failed. The batch is retried after that one.
                if self.shared.accumulator().request_epoch_bump(&batch) {
                    tracing::warn!(partition = %batch.partition, %error, "starting a new producer epoch");
                }
                self.retry(batch, error);
            }

            // A batch of a single record cannot be split, and fails below.
            BatchOutcome::TooLarge(_) if batch.record_count() > 1 => self.split(batch),

            // Records can be skipped if each may fail on its own: always outside a transaction, and inside one only if
            // all were sent as skippable. Splitting isolates the invalid records, and `skip` fails only those.
            BatchOutcome::PartlyInvalid(_) if batch.can_skip_records() => self.split(batch),
            BatchOutcome::Invalid(error) if batch.can_skip_records() => self.skip(batch, error),
            BatchOutcome::TooLarge(error)
            | BatchOutcome::PartlyInvalid(error)
            | BatchOutcome::Invalid(error)
            | BatchOutcome::Failed(error) => self.finish(batch, Err(error)),
        }
    }

    /// Replaces a rejected batch with its two halves, so that the acceptable records can still be appended.
    fn split(&mut self, batch: ProducerBatch) {
        tracing::debug!(partition = %batch.partition, "the batch was rejected as a whole: sending its halves");
        let id = batch.id;
        let halves = batch.split(self.options.compression, &mut self.decompressors);
        self.shared.accumulator().replace(id, halves, Instant::now());
    }

    /// Fails a batch of invalid records. The later batches go on with its sequence numbers, unless an earlier attempt
    /// may have appended the batch.
    fn skip(&mut self, mut batch: ProducerBatch, error: Error) {
        if !batch.is_in_doubt {
            batch.complete(Err(error));
            self.shared.accumulator().skip(&batch);
            self.release(&batch);
        } else if self.shared.transactional_id.is_some() {
            // The transaction's other records fail with the same error. They are not invalid, so the code is replaced.
            self.finish(
                batch,
                Err(Error::refused(ErrorCode::TRANSACTION_ABORTABLE, Some(error.to_string()))),
            );
        } else {
            self.finish(batch, Err(error));
        }
    }

    /// Queues a batch again after an exponential backoff, or fails it if it has no retries left.
    fn retry(&mut self, mut batch: ProducerBatch, error: Error) {
        let now = Instant::now();
        if batch.attempts > self.options.retries {
            return self.finish(batch, Err(error));
        }

        tracing::debug!(partition = %batch.partition, %error, attempts = batch.attempts, "sending again");
        if error.code().is_none_or(is_stale_metadata) {
            self.refresh(now);
        }

        let wait = self.options.client.retry_backoff.saturating_mul(1 << (batch.attempts - 1).min(16));
        let wait = wait.min(self.options.client.retry_backoff_max);
        batch.last_error = Some(error);
        self.shared.accumulator().reenqueue(batch, now + wait);
    }

    /// Fails a batch with the error for an exceeded `delivery.timeout.ms`.
    fn expire(&mut self, batch: ProducerBatch) {
        let mut message = format!(
            "Expiring {} record(s) for {}:{} ms has passed since batch creation",
            batch.record_count(),
            batch.partition,
            self.options.delivery_timeout.as_millis()
        );
        if let Some(error) = &batch.last_error {
            message = format!("{message}. The last attempt failed: {error}");
        }
        self.finish(batch, Err(Error::TimedOut(message)));
    }

    /// Records the transaction's first delivery error and fails all its queued batches.
    fn fail_transaction(&mut self, error: &Error) {
        self.shared.delivery_error().get_or_insert_with(|| error.clone());
        let rest = self.shared.accumulator().abort_queued_batches();
        for mut batch in rest {
            batch.complete(Err(error.clone()));
            self.shared.accumulator().finish(&batch, false);
            self.shared.release_memory(batch.reserved);
        }
    }

    /// Completes the batch before removing it from the accumulator, so that `flush` returns only after all
    /// callbacks have run.
    fn finish(&mut self, mut batch: ProducerBatch, result: Result<BatchAck>) {
        let delivered = result.is_ok();
        if let Err(error) = &result
            && self.shared.transactional_id.is_some()
        {
            self.fail_transaction(error);
        }

        batch.complete(result);
        self.shared.accumulator().finish(&batch, delivered);
        self.release(&batch);
    }

    /// Wakes the flushes that wait for a finished batch, and frees its buffer memory.
    fn release(&self, batch: &ProducerBatch) {
        self.shared.batch_finished.notify_waiters();
        self.shared.release_memory(batch.reserved);
    }
}

/// Returns whether a broker gives this retriable error only before it appends a batch.
fn precedes_append(code: ErrorCode) -> bool {
    [ErrorCode::NOT_ENOUGH_REPLICAS, ErrorCode::CONCURRENT_TRANSACTIONS].contains(&code)
}

/// Returns the highest usable Produce version, avoiding topic IDs if any topic's ID is unknown.
fn version_for(connection: &Connection, request: &ProduceRequest) -> Result<i16> {
    let version = connection.version_of::<ProduceRequest>()?;
    let all_have_ids = request.topic_data.iter().all(|topic| topic.topic_id != base::uuid::Uuid::ZERO);
    Ok(if all_have_ids { version } else { version.min(FIRST_VERSION_WITH_TOPIC_IDS - 1) })
}
