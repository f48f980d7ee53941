//! A [`Delivery`] is one share partition on its leader. It reads and writes the partition's state at the
//! share coordinator, and writes its dead letters.
//!
//! Invariants:
//! - A `Delivery` awaits at most one WriteShareGroupState, and the changes made meanwhile go into the next
//!   one. `Delivery::flush` enforces it. This does not order the writes at the coordinator: one that timed
//!   out may still arrive after a later one.
//! - If no share-partition start offset is stored, no record is delivered until the one that
//!   `share.auto.offset.reset` chose is written. Otherwise the next leader would choose again, and could skip
//!   records. `Delivery::deliverable` enforces it. Later moves of that offset do not hold up delivery.
//! - If the stored leader epoch is older than this leader's, state at or beyond that epoch's end offset in
//!   this log is discarded before any record is delivered. The log has lost those records, and new ones reuse
//!   their offsets. Tested by `a_share_group_follows_a_log_that_was_truncated`. The stored epoch is the only
//!   evidence of the divergence, and a ReadShareGroupState in a newer epoch replaces it. The state is
//!   therefore first read and truncated in the stored epoch. State that is initialized again meanwhile is not
//!   truncated.
//!
//! Apart from that, `Delivery::advance` discards the state below the log start offset.
//!
//! If `group.share.persister.class.name` disables persistence, a write succeeds without storing anything. The
//! simulator test `share_groups_keep_their_promises` checks only the resulting deliveries.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Wake, Waker};

use ::share::Key;
use ::share::coordinator::{Operation, Outcome};
use ::share::partition::SharePartition;
use ::share::settings::Settings;
use ::share::state::{NO_START_OFFSET, State};
use base::error_code::ErrorCode;
use base::ids::LeaderEpoch;
use base::refusal::Refusal;
use base::time::{MonoTime, Now};
use wire::compress::Decompressors;

use super::state_client::{StateCall, StateClient, is_retriable};
use super::worker::{Event, Message};
use super::{ShareQueue, dead_letters, read};
use crate::broker::Broker;
use crate::partition::{PartitionHandle, PartitionShared, ShareWaiter};

/// How long a ReadShareGroupState or WriteShareGroupState is retried before its failure is logged and it
/// starts over.
const CALL_TIMEOUT_MS: i32 = 10_000;
/// The backoff after a WriteShareGroupState that failed with a non-retriable error.
const WRITE_BACKOFF_MS: i64 = 1_000;
const DEAD_LETTER_BACKOFF_MS: Range<i64> = 50..5_000;
/// Failed dead-letter writes are logged from this attempt on, because a new topic or leader takes a few attempts.
const DEAD_LETTER_QUIET_ATTEMPTS: u32 = 4;
const WARNING_INTERVAL_MS: i64 = 60_000;

/// The completion of an asynchronous operation that a [`Delivery`] started.
pub(super) enum Completion {
    /// The summary of the stored state was read, which has the previous leader's epoch.
    Summarized(Outcome),
    /// The state was read in the stored leader epoch, which changes nothing.
    Inspected(Outcome),
    /// The state was read in this leader's epoch, which fences earlier leaders.
    Loaded(Outcome),
    /// A start offset was stored that is lower than before, because the log has lost records.
    Lowered(Outcome),
    /// A WriteShareGroupState has ended.
    Written(Outcome),
    /// The dead letters of these offsets were written, or their write has failed.
    DeadLettered(Vec<Range<i64>>, ErrorCode),
    /// The log's high watermark or leadership changed.
    LogChanged,
}

/// Where a [`Delivery`]'s completions go.
#[derive(Clone)]
struct Address {
    queue: Arc<ShareQueue>,
    key: Key,
    /// Distinguishes successive deliveries of one share partition.
    generation: u64,
}

impl Address {
    fn send(&self, completion: Completion) {
        self.queue.submit_one(Event(Message::Completed(self.key.clone(), self.generation, completion)));
    }
}

impl Wake for Address {
    fn wake(self: Arc<Self>) {
        self.send(Completion::LogChanged);
    }
}

/// What a [`Delivery`] needs from the worker.
pub(super) struct Services<'a> {
    pub(super) broker: &'a Broker,
    pub(super) state_client: &'a mut StateClient,
    pub(super) decompressors: &'a mut Decompressors,
    pub(super) now: Now,
}

/// One share partition on its leader: its records in flight, and the reads and writes of its stored state.
pub(super) struct Delivery {
    address: Arc<Address>,
    pub(super) log: Arc<PartitionShared>,
    leader_epoch: LeaderEpoch,
    settings: Arc<Settings>,
    /// The share partition, or `None` while its state is being read.
    pub(super) partition: Option<SharePartition>,
    is_start_stored: bool,
    /// The state epoch that an earlier leader stored, and the offset at which that leader's log ends in this one.
    common_end: Option<(i32, i64)>,
    /// The state without the offsets that the log has lost, while it is being stored.
    lowered: Option<State>,
    /// The error that ends this delivery. The worker reports it to the waiting requests and removes the
    /// delivery.
    pub(super) failure: Option<Refusal>,
    /// The fetches that wait for records, oldest first.
    pub(super) fetches: BTreeSet<u64>,
    /// The requests whose acknowledgements wait for the next write.
    unwritten: Vec<u64>,
    /// The write in flight, and the requests that wait for it.
    writing: Option<(State, Vec<u64>)>,
    write_after: Option<MonoTime>,
    is_dead_lettering: bool,
    dead_letter_failures: u32,
    dead_letter_after: Option<MonoTime>,
    /// The waiting dead letters that the log start offset has passed since the last flush.
    lost_dead_letters: i64,
    watch: Option<Arc<ShareWaiter>>,
    warn_after: MonoTime,
    /// The time at which the worker has a timer for this delivery.
    pub(super) timer: Option<MonoTime>,
}

impl Delivery {
    /// Starts to load the state of a partition that this broker leads. Completions go to `queue` with `generation`,
    /// which tells them from those of an earlier delivery of the same share partition.
    pub(super) fn open(
        key: Key,
        generation: u64,
        handle: PartitionHandle,
        settings: Arc<Settings>,
        queue: Arc<ShareQueue>,
        state_client: &mut StateClient,
    ) -> Self {
        let delivery = Self {
            address: Arc::new(Address { queue, key, generation }),
            leader_epoch: handle.shared.leader_epoch(),
            log: handle.shared,
            settings,
            partition: None,
            is_start_stored: false,
            common_end: None,
            lowered: None,
            failure: None,
            fetches: BTreeSet::new(),
            unwritten: Vec::new(),
            writing: None,
            write_after: None,
            is_dead_lettering: false,
            dead_letter_failures: 0,
            dead_letter_after: None,
            lost_dead_letters: 0,
            watch: None,
            warn_after: MonoTime(0),
            timer: None,
        };

        // The summary is read first, because only it has the previous leader epoch, which a full read replaces.
        delivery.call(state_client, Operation::ReadSummary, Completion::Summarized);
        delivery
    }

    pub(super) fn generation(&self) -> u64 {
        self.address.generation
    }

    pub(super) fn configure(&mut self, settings: Arc<Settings>) {
        self.partition.iter_mut().for_each(|partition| partition.configure(settings.clone()));
        self.settings = settings;
        self.dead_letter_after = None;
    }

    /// Fails the delivery if this broker no longer leads the partition in the epoch in which it was loaded.
    pub(super) fn check_leadership(&mut self, broker: &Broker) {
        let is_current = |handle: PartitionHandle| {
            Arc::ptr_eq(&handle.shared, &self.log) && self.log.leader_epoch() == self.leader_epoch
        };
        match broker.led(self.log.topic_id, self.log.index).map(is_current) {
            Ok(true) => {}
            Ok(false) => self.failure = Some(Refusal::of(ErrorCode::NOT_LEADER_OR_FOLLOWER)),
            Err(code) => self.failure = Some(Refusal::of(code)),
        }
    }

    /// Registers for the next change of the log. Call this before reading the log, so that no append is missed.
    pub(super) fn watch_log(&mut self) {
        if self.watch.as_ref().is_none_or(|watch| watch.is_done()) {
            self.watch = Some(self.log.wait_as_share_partition(Waker::from(self.address.clone())));
        }
    }

    /// Makes the worker serve the waiting fetches again in its next run.
    pub(super) fn continue_later(&self) {
        self.address.send(Completion::LogChanged);
    }

    /// Returns the offsets that a fetch could acquire from now.
    pub(super) fn deliverable(&self) -> Option<Range<i64>> {
        let partition = self.partition.as_ref().filter(|_| self.is_start_stored && self.failure.is_none())?;
        Some(partition.next_offset(0)?..read::readable_end(&self.log, partition))
            .filter(|offsets| !offsets.is_empty())
    }

    /// Makes a request wait until all changes so far are stored. Returns false if they are already.
    pub(super) fn confirm_when_stored(&mut self, request: u64) -> bool {
        match &mut self.writing {
            _ if self.partition.as_ref().is_some_and(SharePartition::has_update) => {
                self.unwritten.push(request)
            }
            Some((_, requests)) => requests.push(request),
            None => return false,
        }
        true
    }

    /// Handles a completion. Returns the requests whose acknowledgements are now stored.
    ///
    /// A load has up to four steps: the summary is read (`Summarized`), the state is read in the stored leader epoch
    /// (`Inspected`), it is stored without the offsets that this log has lost (`Lowered`), and it is read in this
    /// leader's epoch, which fences earlier leaders (`Loaded`).
    pub(super) fn complete(&mut self, completion: Completion, services: &mut Services<'_>) -> Vec<u64> {
        let now = services.now;
        match completion {
            Completion::Summarized(Ok(summary)) => self.on_summarized(&summary, services.state_client),
            Completion::Summarized(Err(refusal)) | Completion::Inspected(Err(refusal))
                if is_retriable(refusal.code) =>
            {
                self.warn(now, "cannot read the state of a share partition; retrying", &refusal.to_string());
                self.call(services.state_client, Operation::ReadSummary, Completion::Summarized);
            }
            // A leader between the stored epoch and this one has read the state since the summary.
            Completion::Inspected(Err(refusal)) if refusal.code == ErrorCode::FENCED_LEADER_EPOCH => {
                self.call(services.state_client, Operation::ReadSummary, Completion::Summarized);
            }
            // The previous leader can write until it is fenced, so the second read is checked too.
            Completion::Inspected(Ok(state)) | Completion::Loaded(Ok(state))
                if let Some(lowered) = self.without_lost_offsets(&state) =>
            {
                self.lowered = Some(lowered);
                self.store_lowered(services.state_client);
            }
            Completion::Inspected(Ok(_)) | Completion::Lowered(Ok(_)) => {
                self.read_as_leader(services.state_client)
            }
            Completion::Loaded(Ok(stored)) => self.on_loaded(&stored, services),
            Completion::Lowered(Err(refusal)) if is_retriable(refusal.code) => {
                self.store_lowered(services.state_client)
            }
            Completion::Loaded(Err(refusal)) if is_retriable(refusal.code) => {
                self.warn(now, "cannot read the state of a share partition; retrying", &refusal.to_string());
                self.read_as_leader(services.state_client);
            }
            // The coordinator's response for a share partition that it does not know.
            Completion::Inspected(Err(refusal)) | Completion::Loaded(Err(refusal))
                if refusal.code == ErrorCode::INVALID_REQUEST =>
            {
                services.broker.health().lost_share_state.on_missing(&self.address.key, now.mono);
                self.failure = Some(for_client(refusal));
            }
            Completion::Summarized(Err(refusal))
            | Completion::Inspected(Err(refusal))
            | Completion::Loaded(Err(refusal))
            | Completion::Lowered(Err(refusal)) => self.failure = Some(for_client(refusal)),
            Completion::Written(outcome) => return self.written(outcome, now),
            Completion::DeadLettered(offsets, ErrorCode::NONE) => {
                self.is_dead_lettering = false;
                self.dead_letter_failures = 0;
                if let Some(partition) = &mut self.partition {
                    for offsets in offsets {
                        partition.archive_dead_letters(offsets);
                    }
                }
            }
            Completion::DeadLettered(_, code) => self.dead_letters_failed(&code.to_string(), now),

            // The worker serves the waiting fetches after any completion, so nothing is left to do here.
            Completion::LogChanged => {}
        }
        Vec::new()
    }

    /// Continues the load. State of an earlier leader epoch is first read in that epoch, to compare it with the log.
    fn on_summarized(&mut self, summary: &State, state_client: &mut StateClient) {
        let reader = self.log.reader();
        let previous = summary.leader_epoch;
        self.common_end = (0..self.leader_epoch.0).contains(&previous).then(|| {
            let end = reader.ends().log_end;
            (summary.state_epoch, reader.start_of_epoch(LeaderEpoch(previous + 1)).unwrap_or(end).0)
        });

        match self.common_end {
            Some(_) => self.call(state_client, Operation::Read(previous), Completion::Inspected),
            None => self.read_as_leader(state_client),
        }
    }

    /// Ends the load, with the stored state or with the state that was lowered to match the log.
    fn on_loaded(&mut self, stored: &State, services: &Services<'_>) {
        let now = services.now;
        services.broker.health().lost_share_state.on_loaded(&self.address.key, now.mono);

        let Some(state) = self.lowered.take().filter(|lowered| lowered.state_epoch == stored.state_epoch)
        else {
            return self.load(stored, now);
        };
        let detail = format!("it continues at offset {}", state.start_offset);
        self.warn(now, "the log has lost records that a share group had received", &detail);
        self.load(&state, now);

        // The initialization has stored only the start offset, so the rest of the state must still be written.
        if let Some(partition) = &mut self.partition {
            partition.restore_update(state.clone());
        }
    }

    /// Expires acquisition locks and drops records below the log start offset.
    pub(super) fn advance(&mut self, now: Now) {
        let Some(partition) = &mut self.partition else { return };
        partition.expire(now.mono);

        let log_start = self.log.reader().ends().log_start.0;
        let passed = partition
            .dead_letters()
            .map(|letters| letters.offsets.end.min(log_start) - letters.offsets.start);
        self.lost_dead_letters += passed.take_while(|count| *count > 0).sum::<i64>();
        if let lost @ 1.. = partition.truncate_below(log_start) {
            self.warn(
                now,
                "records were deleted from the log before a share group completed them",
                &format!("{lost} records"),
            );
        }
    }

    /// Starts a WriteShareGroupState and a dead-letter write, if they are needed.
    pub(super) fn flush(&mut self, services: &mut Services<'_>) {
        let now = services.now;
        if let lost @ 1.. = std::mem::take(&mut self.lost_dead_letters) {
            services.broker.health().dead_letters.add_lost(&self.address.key.group, lost);
        }

        // These two times hold back the next writes, and are cleared once they have passed.
        for after in [&mut self.write_after, &mut self.dead_letter_after] {
            after.take_if(|after| *after <= now.mono);
        }

        let Some(partition) = &mut self.partition else { return };
        if self.writing.is_none() && self.write_after.is_none() && partition.has_update() {
            let update = partition.take_update();

            // `unwritten` are the requests that wait for these changes to be stored. They move to this write, and get
            // their result when it completes.
            self.writing = Some((update.clone(), std::mem::take(&mut self.unwritten)));
            self.call(services.state_client, Operation::Write(update), Completion::Written);
        }

        let may_write = !self.is_dead_lettering && self.dead_letter_after.is_none();
        let Some(partition) = self
            .partition
            .as_ref()
            .filter(|partition| may_write && partition.dead_letters().next().is_some())
        else {
            return;
        };
        match dead_letters::Write::prepare(
            services.broker,
            &self.address.key,
            &self.log,
            partition,
            services.decompressors,
            now,
        ) {
            Ok(write) => {
                let (address, offsets) = (self.address.clone(), write.offsets.clone());
                self.is_dead_lettering = true;
                write.send(
                    services.broker,
                    Box::new(move |code| address.send(Completion::DeadLettered(offsets, code))),
                );
            }
            Err(reason) => self.dead_letters_failed(&reason, now),
        }
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        [
            self.partition.as_ref().and_then(SharePartition::next_timeout),
            self.write_after,
            self.dead_letter_after,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns whether the delivery can be dropped without losing state. Delays start over when it is loaded
    /// again.
    pub(super) fn is_idle(&self) -> bool {
        let is_settled = |partition: &SharePartition| {
            !partition.has_update()
                && partition.acquired_count() == 0
                && partition.dead_letters().next().is_none()
        };
        self.fetches.is_empty() && self.writing.is_none() && self.partition.as_ref().is_some_and(is_settled)
    }

    /// Ends the delivery. Returns the requests whose acknowledgements were not confirmed.
    pub(super) fn close(mut self) -> Vec<u64> {
        self.watch.iter().for_each(|watch| watch.cancel());
        self.unwritten.extend(self.writing.into_iter().flat_map(|(_, requests)| requests));
        self.unwritten
    }

    fn call(
        &self,
        state_client: &mut StateClient,
        operation: Operation,
        completion: fn(Outcome) -> Completion,
    ) {
        let address = self.address.clone();
        state_client.call(StateCall::new(
            address.key.clone(),
            operation,
            CALL_TIMEOUT_MS,
            Box::new(move |outcome| address.send(completion(outcome))),
        ));
    }

    /// Reads the state in this leader's epoch, which fences earlier leaders.
    fn read_as_leader(&self, state_client: &mut StateClient) {
        self.call(state_client, Operation::Read(self.leader_epoch.0), Completion::Loaded);
    }

    /// Returns `state` without the offsets that the log has lost; `None` if it has none of them.
    fn without_lost_offsets(&self, state: &State) -> Option<State> {
        let (_, end) = self.common_end.filter(|(state_epoch, _)| *state_epoch == state.state_epoch)?;
        state.truncated_to(end)
    }

    /// Stores the lowered start offset by an initialization, because a WriteShareGroupState cannot lower it.
    fn store_lowered(&self, state_client: &mut StateClient) {
        if let Some(State { state_epoch, start_offset, .. }) = self.lowered {
            self.call(state_client, Operation::Initialize { state_epoch, start_offset }, Completion::Lowered);
        }
    }

    /// Creates the share partition from `state`. If that has no start offset, `share.auto.offset.reset` chooses one.
    fn load(&mut self, state: &State, now: Now) {
        self.is_start_stored = state.start_offset > NO_START_OFFSET;
        let start = match self.is_start_stored {
            true => Ok(state.start_offset),
            false => read::reset_offset(
                &self.log,
                self.settings.offset_reset,
                self.settings.is_read_committed,
                now,
            ),
        };

        match start {
            Ok(start) => {
                self.partition = Some(SharePartition::load(
                    state,
                    start,
                    self.leader_epoch.0,
                    self.settings.clone(),
                    now.mono,
                ))
            }
            Err(code) => self.failure = Some(Refusal::of(code)),
        }

        let log_end = self.log.reader().ends().log_end.0;
        if state.start_offset > log_end {
            let detail = format!("start offset {}, log end offset {log_end}", state.start_offset);
            self.warn(
                now,
                "a share group starts beyond the end of the log and skips the records up to its start offset",
                &detail,
            );
        }
    }

    /// Handles the result of a WriteShareGroupState. Returns the requests whose acknowledgements are now stored.
    fn written(&mut self, outcome: Outcome, now: Now) -> Vec<u64> {
        let Some((update, requests)) = self.writing.take() else { return Vec::new() };
        let Err(refusal) = outcome else {
            self.is_start_stored = true;
            return requests;
        };

        self.unwritten.extend(requests);
        if matches!(
            refusal.code,
            ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::FENCED_STATE_EPOCH | ErrorCode::INVALID_REQUEST
        ) {
            self.failure = Some(for_client(refusal));
        } else if let Some(partition) = &mut self.partition {
            partition.restore_update(update);
            self.write_after = (!is_retriable(refusal.code)).then(|| now.mono.plus_ms(WRITE_BACKOFF_MS));
            self.warn(now, "cannot store the state of a share partition; retrying", &refusal.to_string());
        }
        Vec::new()
    }

    fn dead_letters_failed(&mut self, reason: &str, now: Now) {
        let backoff_ms = (DEAD_LETTER_BACKOFF_MS.start << self.dead_letter_failures.min(10))
            .min(DEAD_LETTER_BACKOFF_MS.end);
        self.is_dead_lettering = false;
        self.dead_letter_after = Some(now.mono.plus_ms(backoff_ms));
        self.dead_letter_failures = self.dead_letter_failures.saturating_add(1);
        if self.dead_letter_failures >= DEAD_LETTER_QUIET_ATTEMPTS {
            self.warn(
                now,
                "cannot write dead letters; the records are kept and the write is retried",
                reason,
            );
        }
    }

    /// Logs a warning about this share partition, at most once a minute.
    fn warn(&mut self, now: Now, what: &str, detail: &str) {
        if self.warn_after <= now.mono {
            self.warn_after = now.mono.plus_ms(WARNING_INTERVAL_MS);
            tracing::warn!(group = %self.address.key.group, topic = %self.log.topic, partition = %self.log.index, "{what}: {detail}");
        }
    }
}

/// Maps an error of the share coordinator to one that consumers handle.
fn for_client(refusal: Refusal) -> Refusal {
    match refusal.code {
        ErrorCode::FENCED_LEADER_EPOCH | ErrorCode::FENCED_STATE_EPOCH => {
            Refusal { code: ErrorCode::NOT_LEADER_OR_FOLLOWER, ..refusal }
        }
        _ => Refusal { code: ErrorCode::UNKNOWN_SERVER_ERROR, ..refusal },
    }
}
