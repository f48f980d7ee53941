//! The processing of a ShareFetch or ShareAcknowledge in the share worker.
//!
//! ```text
//!  check the session ─► apply acknowledgements ─► wait until they are stored ─► wait for records ─► respond
//! ```
//! Invariant: the response reports success for an accept, release or reject of acquired records only after
//! WriteShareGroupState has succeeded for it, so that it survives a leader change, unless the new leader's
//! log has lost those records (see `partition_persistence`). An error does not mean that it had no effect:
//! after a timeout the write may still commit. The simulator test `share_groups_keep_their_promises` checks
//! that later deliveries respect the successful acknowledgements.
//!
//! Nothing is written for a lock renewal, for offsets below the share partition's start offset, or if
//! `group.share.persister.class.name` disables persistence.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use ::share::Key;
use ::share::partition::{Acknowledgement, Acquisition};
use ::share::sessions::{FINAL_EPOCH, INITIAL_EPOCH, SessionKey};
use base::error_code::ErrorCode;
use base::ids::Offset;
use base::refusal::Refusal;
use base::time::{MonoTime, Now};
use security::acl::Operation;

use super::{ShareWorker, Timer};
use crate::broker::Broker;
use crate::partition::TopicIdPartition;
use crate::share::partition_persistence::Delivery;
use crate::share::read::ShareRead;
use crate::share::request::{Fetch, ShareRequest, ShareResponse};

/// How long acknowledgements wait for the share coordinator. This is below the clients' request timeout.
const ACKNOWLEDGE_TIMEOUT_MS: i64 = 15_000;

pub(super) struct PendingRequest {
    request: ShareRequest,
    response: Result<ShareResponse, ErrorCode>,
    /// The partitions whose acknowledgements are not stored yet.
    unconfirmed: BTreeSet<TopicIdPartition>,
    /// The share partitions whose records the request waits for.
    fetching: Vec<Key>,
    /// When the fetch stops waiting for records.
    deadline: MonoTime,
    timer: Option<MonoTime>,
}

impl ShareRequest {
    fn session(&self) -> SessionKey {
        (self.member.group.clone(), self.member.id.clone())
    }

    fn key(&self, partition: TopicIdPartition) -> Key {
        Key::new(self.member.group.clone(), partition)
    }
}

impl ShareWorker {
    /// Starts a request: checks its session and applies its acknowledgements. The fetch starts once those are stored.
    pub(super) fn begin(&mut self, broker: &Broker, mut request: ShareRequest, now: Now) {
        let id = self.take_id();
        let deadline = now.mono.plus_ms(request.fetch.as_ref().map_or(0, |fetch| fetch.max_wait_ms).into());
        let response = self.enter_session(broker, &request).map(|()| ShareResponse {
            lock_ms: self.settings(broker, &request.member.group).lock_ms,
            ..Default::default()
        });
        let partitions = std::mem::take(&mut request.partitions);
        let mut pending = PendingRequest {
            request,
            response,
            unconfirmed: BTreeSet::new(),
            fetching: Vec::new(),
            deadline,
            timer: None,
        };

        let response = match &mut pending.response {
            Ok(response) => response,
            // The delay keeps clients from retrying in a tight loop.
            Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED) => return self.park(id, pending, deadline),
            Err(_) => return (pending.request.on_response)(pending.response),
        };

        let request = &pending.request;
        for (partition, batches) in partitions {
            // A ShareFetch lists partitions without acknowledgements too, and those need no result here.
            if request.fetch.is_some() && batches.as_ref().is_ok_and(Vec::is_empty) {
                continue;
            }
            let result = batches
                .map_err(Refusal::of)
                .and_then(|batches| self.acknowledge(broker, id, request, partition, &batches, now));

            // `true` means that the acknowledgements are applied, but not stored yet.
            if result == Ok(true) {
                pending.unconfirmed.insert(partition);
            }
            response.partitions.entry(partition).or_default().acknowledge_error = result.err();
        }

        // The session closes only after its last acknowledgements are applied, because closing releases the member's
        // records.
        if request.session_epoch == FINAL_EPOCH {
            self.close_session(&request.session(), now);
        }

        if pending.unconfirmed.is_empty() {
            return self.start_fetch(broker, id, pending, now);
        }
        self.park(id, pending, now.mono.plus_ms(ACKNOWLEDGE_TIMEOUT_MS));
    }

    /// Records that one partition's acknowledgements were persisted or failed.
    pub(super) fn acknowledged(
        &mut self,
        broker: &Broker,
        id: u64,
        partition: TopicIdPartition,
        error: Option<Refusal>,
        now: Now,
    ) {
        let Some(pending) = self.pending.get_mut(&id) else { return };
        if !pending.unconfirmed.remove(&partition) {
            return;
        }

        if let Ok(response) = &mut pending.response {
            response.partitions.entry(partition).or_default().acknowledge_error = error;
        }
        if pending.unconfirmed.is_empty()
            && let Some(pending) = self.take(id)
        {
            self.start_fetch(broker, id, pending, now);
        }
    }

    pub(super) fn time_out(&mut self, broker: &Broker, id: u64, now: Now) {
        let Some(pending) = self.pending.get(&id) else { return };
        if pending.unconfirmed.is_empty() {
            return self.poll(broker, id, now);
        }
        for partition in pending.unconfirmed.clone() {
            self.acknowledged(
                broker,
                id,
                partition,
                Some(Refusal::of(ErrorCode::COORDINATOR_NOT_AVAILABLE)),
                now,
            );
        }
    }

    /// Releases the records of a closed connection, and makes sure that its waiting fetch acquires no more.
    pub(super) fn disconnect(&mut self, connection: u64, now: Now) {
        let abandoned =
            self.pending.iter().filter(|(_, pending)| pending.request.member.connection == connection);
        for id in abandoned.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.take(id);
        }
        for session in self.sessions.of_connection(connection) {
            self.close_session(&session, now);
        }
    }

    /// Acquires what a fetch can get now, and responds if that is enough or its deadline has passed.
    pub(super) fn poll(&mut self, broker: &Broker, id: u64, now: Now) {
        let Some(mut pending) = self.pending.remove(&id) else { return };
        let is_expired = pending.deadline <= now.mono;
        let is_done = match (&pending.request.fetch, &mut pending.response) {
            (Some(fetch), Ok(response)) => {
                self.acquire(broker, (&pending.request, fetch), &pending.fetching, response, is_expired, now)
            }
            _ => false,
        };

        self.pending.insert(id, pending);
        if (is_done || is_expired)
            && let Some(pending) = self.take(id)
        {
            self.respond(pending);
        }
    }

    fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn park(&mut self, id: u64, mut pending: PendingRequest, until: MonoTime) {
        self.timers.insert((*pending.timer.insert(until), Timer::Request(id)));
        self.pending.insert(id, pending);
    }

    /// Removes a request from the pending table, the timers and its deliveries.
    fn take(&mut self, id: u64) -> Option<PendingRequest> {
        let mut pending = self.pending.remove(&id)?;
        pending.timer.take().map(|at| self.timers.remove(&(at, Timer::Request(id))));
        for key in &pending.fetching {
            if let Some(delivery) = self.deliveries.get_mut(key) {
                delivery.fetches.remove(&id);
            }
        }

        // Without a session, nothing else would drop deliveries that only this fetch kept.
        if self.sessions.get_mut(&pending.request.session()).is_none() {
            self.changed.extend(pending.fetching.iter().cloned());
        }
        Some(pending)
    }

    /// Opens or advances the request's share session, and applies the partitions that the request adds and forgets.
    fn enter_session(&mut self, broker: &Broker, request: &ShareRequest) -> Result<(), ErrorCode> {
        let key = request.session();
        let session = match (request.session_epoch, &request.fetch) {
            (INITIAL_EPOCH, None) => return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
            (INITIAL_EPOCH, Some(_)) => {
                if !request.partitions.values().all(|batches| batches.as_ref().is_ok_and(Vec::is_empty)) {
                    return Err(ErrorCode::INVALID_REQUEST);
                }
                let replaced =
                    self.sessions.remove(&key).into_iter().flat_map(|session| session.partitions.into_keys());
                self.changed.extend(replaced.map(|partition| request.key(partition)));
                let limit = usize::try_from(broker.config().group_share_max_share_sessions).unwrap_or(0);
                self.sessions.open(&key, request.member.connection, limit)?
            }
            (epoch, _) => self.sessions.advance(&key, epoch)?,
        };

        if let Some(fetch) = request.fetch.as_ref().filter(|_| request.session_epoch != FINAL_EPOCH) {
            for partition in request.partitions.keys() {
                session.partitions.entry(*partition).or_insert(true);
            }
            let forgotten =
                fetch.forgotten.iter().filter(|partition| session.partitions.remove(partition).is_some());
            self.changed.extend(forgotten.map(|partition| request.key(*partition)));
        }
        Ok(())
    }

    /// Releases the member's records in all partitions of the group, including those that its session has
    /// forgotten.
    fn close_session(&mut self, session: &SessionKey, now: Now) {
        self.sessions.remove(session);
        let (group, member) = session;
        let first = Key::new(group.clone(), (base::ids::TopicId::ZERO, base::ids::PartitionIndex(0)));
        for (key, delivery) in self.deliveries.range_mut(first..).take_while(|(key, _)| key.group == *group) {
            delivery.partition.iter_mut().for_each(|partition| partition.release_member(member, now.mono));
            self.touched.insert(key.clone());
        }

        // A member that got SHARE_SESSION_LIMIT_REACHED can now retry.
        let refused = self.pending.iter().find(|(_, pending)| pending.response.is_err()).map(|(id, _)| *id);
        if let Some(pending) = refused.and_then(|id| self.take(id)) {
            self.respond(pending);
        }
    }

    /// Applies one partition's acknowledgements. Returns whether the request, which has this `id`, must wait for a
    /// write of the state.
    fn acknowledge(
        &mut self,
        broker: &Broker,
        id: u64,
        request: &ShareRequest,
        partition: TopicIdPartition,
        batches: &[Acknowledgement],
        now: Now,
    ) -> Result<bool, Refusal> {
        request
            .member
            .rights
            .topic_id(Operation::Read, partition.0)
            .and_then(|()| broker.led(partition.0, partition.1))
            .map_err(Refusal::of)?;
        if batches.is_empty() {
            return Ok(false);
        }

        let (key, not_loaded) =
            (request.key(partition), || Refusal::of(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        let delivery = self.deliveries.get_mut(&key).ok_or_else(not_loaded)?;
        self.touched.insert(key);
        delivery.check_leadership(broker);
        delivery.failure.clone().map_or(Ok(()), Err)?;

        // Expired locks, and records below the log start offset, are dropped before the acknowledgements apply.
        delivery.advance(now);
        delivery.partition.as_mut().ok_or_else(not_loaded)?.acknowledge(
            &request.member.id,
            batches,
            now.mono,
        )?;
        Ok(delivery.confirm_when_stored(id))
    }

    /// Registers the request with each partition of its session, and tries to acquire records. A request that fetches
    /// nothing, or whose session is gone, gets its response at once.
    fn start_fetch(&mut self, broker: &Broker, id: u64, mut pending: PendingRequest, now: Now) {
        let request = &pending.request;
        let is_fetching =
            request.fetch.as_ref().is_some_and(|fetch| fetch.max_records > 0 && fetch.max_bytes > 0);
        let (Some(session), Ok(response)) =
            (self.sessions.get_mut(&request.session()).filter(|_| is_fetching), &mut pending.response)
        else {
            return self.respond(pending);
        };

        let mut partitions: Vec<TopicIdPartition> = session.partitions.keys().copied().collect();
        // `max_records` and `max_bytes` favor the first partition, so the order rotates with each request.
        let first = usize::try_from(request.session_epoch).unwrap_or(0) % partitions.len().max(1);
        partitions.rotate_left(first);

        let mut has_moved = false;
        for partition in partitions {
            let key = request.key(partition);
            match request
                .member
                .rights
                .topic_id(Operation::Read, partition.0)
                .and_then(|()| self.delivery(broker, &key))
            {
                Ok(delivery) => {
                    delivery.fetches.insert(id);
                    pending.fetching.push(key);
                }
                Err(code) => {
                    has_moved |= code == ErrorCode::NOT_LEADER_OR_FOLLOWER;
                    response.partitions.entry(partition).or_default().fetch_error = Some(Refusal::of(code));
                }
            }
        }

        // The request does not wait if a partition has another leader now, or if no partition can be fetched.
        if has_moved || pending.fetching.is_empty() {
            pending.deadline = now.mono;
        }

        // The request is parked first, because `poll` finds it by its id, and responds at once if it can.
        let deadline = pending.deadline;
        self.park(id, pending, deadline);
        self.poll(broker, id, now);
    }

    /// Returns the delivery of a share partition, and starts to load it if there is none.
    fn delivery(&mut self, broker: &Broker, key: &Key) -> Result<&mut Delivery, ErrorCode> {
        if !self.deliveries.contains_key(key) {
            let (handle, settings) =
                (broker.led(key.topic, key.partition)?, self.settings(broker, &key.group));
            let delivery = Delivery::open(
                key.clone(),
                self.take_id(),
                handle,
                settings,
                self.queue.clone(),
                &mut self.state_client,
            );
            self.deliveries.insert(key.clone(), delivery);
        }
        self.deliveries.get_mut(key).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)
    }

    /// Fills the response with records and errors for the share partitions `keys`. Returns whether the response has
    /// any. `is_expired` says that the request's deadline has passed.
    fn acquire(
        &mut self,
        broker: &Broker,
        (request, fetch): (&ShareRequest, &Fetch),
        keys: &[Key],
        response: &mut ShareResponse,
        is_expired: bool,
        now: Now,
    ) -> bool {
        // Nothing is acquired once this broker's session has expired: another broker may lead by now, and its members
        // may have completed these records.
        let session_ms = broker.config().broker_session_timeout_ms.into();
        if broker.controller().last_heartbeat().is_some_and(|at| at.plus_ms(session_ms) < now.mono) {
            // Waiting for the deadline keeps clients from retrying in a tight loop.
            let is_over = is_expired
                || keys
                    .iter()
                    .filter_map(|key| self.deliveries.get(key))
                    .any(|delivery| delivery.failure.is_some());
            for key in keys.iter().filter(|_| is_over) {
                response.partitions.entry(key.topic_partition()).or_default().fetch_error =
                    Some(Refusal::of(ErrorCode::NOT_LEADER_OR_FOLLOWER));
            }
            return is_over;
        }

        // Nothing is acquired before `min_bytes` are available or the deadline has passed. With a `min_bytes` of at
        // most 1, any record suffices, so the bytes are not measured.
        let mut has_failure = false;
        let mut available_bytes = 0;
        for key in keys {
            let Some(delivery) = self.deliveries.get_mut(key) else { continue };

            // The log is watched before it is read, so that no append is missed.
            delivery.watch_log();
            if let Some(failure) = &delivery.failure {
                response.partitions.entry(key.topic_partition()).or_default().fetch_error =
                    Some(failure.clone());
                has_failure = true;
            } else if let Some(offsets) = delivery.deliverable().filter(|_| fetch.min_bytes > 1) {
                available_bytes +=
                    delivery.log.reader().bytes_between(Offset(offsets.start), Offset(offsets.end));
            }
        }
        if fetch.min_bytes > 1 && !is_expired && available_bytes < fetch.min_bytes as u64 {
            return has_failure;
        }

        let has_records_or_errors = self.acquire_records(broker, (request, fetch), keys, response, now);
        has_failure || has_records_or_errors
    }

    /// Acquires records from each partition in turn, within the fetch's limits. Returns whether that has added records
    /// or an error to the response.
    fn acquire_records(
        &mut self,
        broker: &Broker,
        (request, fetch): (&ShareRequest, &Fetch),
        keys: &[Key],
        response: &mut ShareResponse,
        now: Now,
    ) -> bool {
        let mut records_left = i64::from(fetch.max_records);
        let mut bytes_left = fetch.max_bytes as usize;
        let mut is_empty = true;
        let mut has_failure = false;
        for key in keys {
            let Some(delivery) = self
                .deliveries
                .get_mut(key)
                .filter(|delivery| records_left > 0 && delivery.deliverable().is_some())
            else {
                continue;
            };
            delivery.advance(now);
            self.changed.insert(key.clone());
            let Some(partition) = &mut delivery.partition else { continue };

            // `before` is the first offset that can be acquired. While the response `is_empty`, a batch may exceed
            // `bytes_left`.
            let before = partition.next_offset(0);
            let mut acquisition = Acquisition::new(
                request.member.id.clone(),
                records_left,
                fetch.is_exact,
                fetch.batch_size.into(),
            );
            let read =
                ShareRead { log: &delivery.log, partition, decompressors: &mut self.decompressors, now }
                    .acquire(&mut acquisition, bytes_left, is_empty);

            match read {
                Ok(Some(records)) => {
                    let traffic = broker.metrics().traffic_of(&delivery.log);
                    traffic.fetches.fetch_add(1, Relaxed);
                    traffic.bytes_out.fetch_add(records.len() as u64, Relaxed);

                    records_left = acquisition.records_left();
                    bytes_left = bytes_left.saturating_sub(records.len());
                    is_empty = false;

                    let result = response.partitions.entry(key.topic_partition()).or_default();
                    result.records = records;
                    result.acquired = acquisition.finish();
                }
                // Every record that was read was skipped or delayed. The next run continues, after the other
                // events.
                Ok(None) if partition.next_offset(0) != before => delivery.continue_later(),
                Ok(None) => {}
                Err(code) => {
                    response.partitions.entry(key.topic_partition()).or_default().fetch_error =
                        Some(Refusal::of(code));
                    has_failure = true;
                }
            }
        }
        has_failure || !is_empty
    }

    fn respond(&mut self, PendingRequest { request, mut response, .. }: PendingRequest) {
        // A partition without records is reported once: when it is new in the session, or when its error is
        // gone.
        if let (Some(session), Ok(response), true) =
            (self.sessions.get_mut(&request.session()), &mut response, request.fetch.is_some())
        {
            for (partition, must_report) in &mut session.partitions {
                if *must_report {
                    response.partitions.entry(*partition).or_default();
                }
                *must_report =
                    response.partitions.get(partition).is_some_and(|result| result.fetch_error.is_some());
            }
        }
        (request.on_response)(response);
    }
}
