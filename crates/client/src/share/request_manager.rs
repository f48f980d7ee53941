//! Decides which request goes to which leader, and applies the responses. No I/O.
//!
//! Invariant: no ShareFetch is started while the application holds records from a poll, or records are
//! buffered for it. The leader of those records therefore has no ShareFetch waiting for data that would delay
//! their acknowledgements. An earlier ShareFetch to another leader may still be in flight. An acknowledgement
//! that is piggybacked on a ShareFetch gets its result only when that fetch returns. The test
//! `records_are_fetched_only_for_a_poll_and_acknowledged_with_the_next_fetch` covers held records, not
//! buffered ones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::{NodeId, Offset};
use bytes::Bytes;
use protocol::messages::share_fetch_response::AcquiredRecords;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::ShareRecord;
use super::acknowledgement::{Acknowledged, Acknowledgements, PartitionKey};
use super::acquired_records::{Decoder, Delivery};
use super::options::{AcquireMode, ShareConsumerOptions};
use super::session::{Partitions, Request, ShareSession};
use crate::cluster::{Backoff, Metadata};
use crate::error::{Error, Result};
use crate::options::MAX_DURATION;
use crate::record::TopicPartition;

/// The fetch wait time in `record_limit` mode while another leader may have records.
const SHORT_WAIT: Duration = Duration::from_millis(10);

/// A response to ShareFetch or ShareAcknowledge.
#[derive(Debug, Default)]
pub(super) struct Response {
    pub(super) is_fetch: bool,
    pub(super) lock_timeout: Option<Duration>,
    pub(super) rows: Vec<PartitionResponse>,
}

/// One partition of a response.
#[derive(Debug)]
pub(super) struct PartitionResponse {
    pub(super) key: PartitionKey,
    pub(super) acknowledged: Result<()>,
    pub(super) fetched: Result<(Bytes, Vec<AcquiredRecords>)>,
}

/// The requests and wakeups that the driver must schedule.
#[derive(Debug, Default)]
pub(super) struct RequestPlan {
    /// The requests to send, each with its leader and a flag. The flag is set if the request continues a session, and
    /// so needs that session's connection.
    pub(super) requests: Vec<(NodeId, bool, Request)>,
    pub(super) needs_metadata: bool,
    /// When the earliest backoff ends.
    pub(super) wake: Option<Instant>,
    /// Whether the consumer is closing and no session is open any more, so that the driver can end.
    pub(super) is_closed: bool,
}

/// A share consumer's sessions, acquired records and queued acknowledgements.
pub(super) struct ShareConsumeState {
    options: ShareConsumerOptions,
    member_id: String,
    /// The backoff of a new session.
    backoff: Backoff,
    subscription: BTreeSet<Arc<str>>,
    pub(super) assignment: BTreeSet<PartitionKey>,
    sessions: BTreeMap<NodeId, ShareSession>,
    /// The deliveries that were acquired and that no poll has returned yet, oldest first.
    ready: VecDeque<(Delivery, Vec<ShareRecord>)>,
    /// The error for the next poll to return.
    pub(super) error: Option<Error>,
    /// The acquisition lock duration that a leader last reported.
    pub(super) lock_timeout: Option<Duration>,
    /// The channel of `ShareConsumer::acknowledgement_results`.
    pub(super) results: Option<mpsc::UnboundedSender<Acknowledged>>,
    /// The first acknowledgement that failed while closing and whose result had no receiver.
    pub(super) close_error: Option<Error>,
    /// Whether a poll is waiting for records.
    is_polling: bool,
    /// Whether a poll found no records since the last plan, so that a poll with a zero timeout still causes a
    /// fetch.
    has_polled: bool,
    is_closing: bool,
    /// The leader that was fetched from last, when leaders take turns.
    last_turn: Option<NodeId>,
    /// The number of consecutive fetches without records.
    empty_fetches: usize,
}

impl ShareConsumeState {
    pub(super) fn new(options: ShareConsumerOptions, member_id: String, backoff: Backoff) -> Self {
        Self {
            options,
            member_id,
            backoff,
            subscription: BTreeSet::new(),
            assignment: BTreeSet::new(),
            sessions: BTreeMap::new(),
            ready: VecDeque::new(),
            error: None,
            lock_timeout: None,
            results: None,
            close_error: None,
            is_polling: false,
            has_polled: false,
            is_closing: false,
            last_turn: None,
            empty_fetches: 0,
        }
    }

    pub(super) fn subscribe(&mut self, topics: BTreeSet<Arc<str>>) {
        self.subscription = topics;
    }

    /// Returns the assigned partitions of subscribed topics, and whether all assigned topic IDs are resolved.
    pub(super) fn assigned(&self, metadata: &Metadata) -> (Partitions, bool) {
        let (mut partitions, mut is_complete) = (Partitions::new(), true);
        for key in &self.assignment {
            match metadata.name_of(key.0) {
                Some(name) if self.subscription.contains(name) => {
                    partitions.insert(*key, TopicPartition::new(name.clone(), key.1));
                }
                Some(_) => {}
                None => is_complete = false,
            }
        }
        (partitions, is_complete)
    }

    /// Takes the oldest delivery whose acquisition locks have not expired, or else requests a fetch.
    pub(super) fn poll(&mut self, now: Instant) -> Result<Option<(Delivery, Vec<ShareRecord>)>> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        self.ready.retain(|(delivery, _)| delivery.expires > now);
        let taken = self.ready.pop_front();
        self.is_polling = taken.is_none();
        self.has_polled = taken.is_none();
        Ok(taken)
    }

    pub(super) fn end_poll(&mut self) {
        self.is_polling = false;
    }

    pub(super) fn close(&mut self) {
        self.is_closing = true;
    }

    /// Returns whether acknowledgements of records are queued or in flight.
    pub(super) fn has_pending_acknowledgements(&self) -> bool {
        let sessions = self.sessions.values();
        let pending =
            sessions.flat_map(|session| session.queued.iter().chain(session.in_flight.iter().flatten()));
        pending.flat_map(|sent| &sent.ranges).any(|range| range.outcome.is_some())
    }

    /// Queues the unsent acknowledgements of a delivery, and returns a receiver for each partition's result.
    pub(super) fn queue(
        &mut self,
        delivery: &mut Delivery,
        now: Instant,
    ) -> Vec<(TopicPartition, oneshot::Receiver<Result<()>>)> {
        let (mut receivers, deadline) = (Vec::new(), now + self.options.client.api_timeout);
        for (key, partition, ranges) in delivery.take_ranges() {
            let (done, receiver) = oneshot::channel();
            receivers.push((partition.clone(), receiver));
            let acknowledgements = Acknowledgements { key, partition, ranges, deadline, done };
            match self.sessions.get_mut(&delivery.node) {
                Some(session) if session.generation == delivery.generation => {
                    session.queued.push_back(acknowledgements)
                }
                _ => self.complete(
                    acknowledgements,
                    Err(Error::refused(ErrorCode::SHARE_SESSION_NOT_FOUND, None)),
                ),
            }
        }
        receivers
    }

    /// Returns the requests to send now: at most one for each session that is idle.
    pub(super) fn plan(&mut self, now: Instant, metadata: &Metadata) -> RequestPlan {
        // `is_complete` is false if the metadata lacks the name of an assigned topic ID.
        let (assigned, is_complete) = self.assigned(metadata);
        let mut plan = RequestPlan { needs_metadata: !is_complete, ..RequestPlan::default() };

        let mut leaders: BTreeMap<NodeId, Partitions> = BTreeMap::new();
        for (key, partition) in assigned {
            let Some(node) = metadata.leader(&partition) else {
                plan.needs_metadata = true;
                continue;
            };
            leaders.entry(node).or_default().insert(key, partition);
            self.sessions.entry(node).or_insert_with(|| ShareSession::new(self.backoff.clone()));
        }

        for session in self.sessions.values_mut() {
            session.not_before = session.not_before.filter(|at| *at > now);
        }
        plan.wake = self.sessions.values().filter_map(|session| session.not_before).min();

        // From here on, `leaders` holds only those to fetch from. Fetching acquires records, so it needs a poll that
        // is waiting, or that has just found nothing (`has_polled`), and no buffered records in `ready`. Under a
        // record limit the leaders take turns, and share the wait once all are empty.
        let has_demand = std::mem::take(&mut self.has_polled) || self.is_polling;
        let mut wait = self.options.fetch_max_wait;
        if !has_demand || self.is_closing || !self.ready.is_empty() {
            leaders.clear();
        } else if self.options.acquire_mode == AcquireMode::RecordLimit && leaders.len() > 1 {
            let is_idle = self.empty_fetches >= leaders.len();
            wait = if is_idle { wait / leaders.len() as u32 } else { wait.min(SHORT_WAIT) };
            let turn = self.next_turn(&leaders);
            leaders.retain(|node, _| Some(*node) == turn);
        }

        for (node, session) in &mut self.sessions {
            if session.in_flight.is_some() || session.not_before.is_some() {
                continue;
            }
            let (options, member_id, is_open) = (&self.options, &self.member_id, session.is_open());

            // A fetch is sent only if it can carry (piggyback) all queued acknowledgements. Otherwise those go first,
            // alone.
            let request = match leaders.remove(node) {
                Some(wanted) if session.can_piggyback(&wanted) => {
                    self.last_turn = Some(*node);
                    session.fetch(options, member_id, wanted, wait)
                }
                _ if !session.queued.is_empty() => session.acknowledge(options, member_id),
                _ if self.is_closing && is_open => session.close(options, member_id),
                _ => continue,
            };
            plan.requests.push((*node, is_open, request));
        }

        plan.is_closed = self.is_closing && !self.sessions.values().any(ShareSession::is_open);
        plan
    }

    /// Returns the next leader in turn that is not backing off, or `None` while a request to the previous leader is in
    /// flight.
    fn next_turn(&self, leaders: &BTreeMap<NodeId, Partitions>) -> Option<NodeId> {
        if self.last_turn.is_some_and(|node| self.sessions[&node].in_flight.is_some()) {
            return None;
        }
        let mut available = leaders.keys().copied().filter(|node| self.sessions[node].not_before.is_none());
        available.clone().find(|node| Some(*node) > self.last_turn).or_else(|| available.next())
    }

    /// Applies the outcome of the request in flight to `node`. Returns whether the metadata is stale.
    pub(super) fn on_response(
        &mut self,
        now: Instant,
        node: NodeId,
        response: Result<Response>,
        decoder: &mut Decoder,
    ) -> bool {
        let response = match response {
            Ok(response) => response,
            Err(error) => return self.on_session_lost(now, node, error),
        };
        self.lock_timeout = response.lock_timeout.or(self.lock_timeout);
        let mut session = self.sessions.remove(&node).expect("a request belongs to a session");

        // Advance the session's epoch, and settle the acknowledgements that the request carried.
        let mut is_stale = false;
        let mut has_failed = false;
        for sent in session.advance() {
            let row = response.rows.iter().find(|row| row.key == sent.key);
            let missing =
                || Err(Error::Corrupt(format!("The response has no result for {}", sent.partition)));
            let result = row.map_or_else(missing, |row| row.acknowledged.clone());
            is_stale |= result.as_ref().is_err_and(Error::needs_metadata);

            // After a leader change the records are no longer acquired, so only other errors are worth a retry, until
            // the acknowledgement's deadline.
            if now < sent.deadline
                && result.as_ref().is_err_and(|error| error.retriable() && !error.needs_metadata())
            {
                session.queued.push_front(sent);
                has_failed = true;
            } else {
                self.complete(sent, result);
            }
        }

        // Decode the records that the request acquired.
        let (mut held, mut records) = (Vec::new(), Vec::new());
        for row in response.rows {
            let Some(partition) = session.partitions.get(&row.key) else { continue };
            match row.fetched {
                Ok((_, acquired)) if acquired.is_empty() => {}
                Ok((bytes, acquired)) => {
                    let (acquired_partition, result) =
                        decoder.decode((row.key, partition.clone()), &bytes, acquired, &mut records);
                    held.push(acquired_partition);
                    self.error = self.error.take().or(result.err());
                }
                Err(error) => {
                    tracing::debug!(%partition, %error, "share fetch failed");
                    is_stale |= error.needs_metadata();
                    has_failed = true;
                    self.report(error.at(partition, Offset::NONE));
                }
            }
        }

        // A response that brought records needs no backoff, even if another partition failed.
        if has_failed && records.is_empty() {
            session.back_off(now);
        } else {
            session.backoff.reset();
        }

        // A delivery without records has only gaps and releases, which are acknowledged right away.
        let expires = now + self.lock_timeout.unwrap_or(MAX_DURATION);
        let mut delivery = Delivery::new(node, session.generation, expires, held);
        self.sessions.insert(node, session);
        if records.is_empty() {
            self.empty_fetches += usize::from(response.is_fetch);
            self.queue(&mut delivery, now);
        } else {
            self.empty_fetches = 0;
            self.ready.push_back((delivery, records));
        }
        is_stale
    }

    /// Fails all acknowledgements of a session that has ended, and drops its buffered records. Returns whether the
    /// metadata is stale.
    fn on_session_lost(&mut self, now: Instant, node: NodeId, error: Error) -> bool {
        tracing::warn!(%node, %error, "share session lost");
        let session = self.sessions.get_mut(&node).expect("a request belongs to a session");
        session.back_off(now);
        for lost in session.reset() {
            self.complete(lost, Err(error.clone()));
        }
        self.ready.retain(|(delivery, _)| delivery.node != node);

        let is_stale = error.needs_metadata();
        self.report(error);
        is_stale
    }

    /// Keeps an error for the next poll, unless a retry may succeed.
    fn report(&mut self, error: Error) {
        if !error.retriable_read()
            && !error.needs_metadata()
            && error.code() != Some(ErrorCode::UNKNOWN_SERVER_ERROR)
        {
            self.error.get_or_insert(error);
        }
    }

    /// Reports the final result of acknowledgements to the results channel and to the caller that waits for it.
    fn complete(&mut self, sent: Acknowledgements, result: Result<()>) {
        if let Err(error) = &result {
            tracing::warn!(partition = %sent.partition, %error, "acknowledgement failed");
        }

        if let Some(results) = &self.results {
            let offsets = sent.offsets();
            if !offsets.is_empty() {
                let _ =
                    results.send(Acknowledged { partition: sent.partition, offsets, result: result.clone() });
            }
        }

        // While closing, a failure that nobody receives is kept for `close` to return.
        let has_channel = self.results.as_ref().is_some_and(|results| !results.is_closed());
        if let Err(Err(error)) = sent.done.send(result)
            && self.is_closing
            && !has_channel
        {
            self.close_error.get_or_insert(error);
        }
    }
}

#[cfg(test)]
mod tests;
