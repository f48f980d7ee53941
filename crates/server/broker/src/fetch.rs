//! Serves a Fetch: returns record batches to consumers and followers, immediately or once `min_bytes` are
//! available.
//!
//! ```text
//!  request ─► table ─► read what is pending ─► min_bytes, max_wait_ms or an error? ─► response
//!                             ▲                     │ no: park
//!                             └─────────────────────┘ woken by a partition's mark, or the deadline
//! ```
//! The connection owns its fetch, and reads the logs on its own thread without involving the shards. The
//! [`FetchTable`] outlives the request, in the fetch session or else in the connection, so that the next request reads
//! only what has changed. A parked fetch is Kafka's `DelayedFetch`.

mod fetcher;
mod read;
mod replica_selector;
mod response;
mod source;
mod table;
#[cfg(test)]
mod tests;

use base::error_code::ErrorCode;
use base::time::{MonoTime, Now};
use protocol::messages::fetch_request::FetchRequest;
use replication::fetch_session::{SessionPartitions, SessionRequest};

use crate::access::Rights;
use crate::broker::Broker;
use crate::handler_context::ConnectionState;
use crate::quotas::Meter;
use crate::remote::Delay;
use crate::request_context::RequestContext;
use crate::response_queue::{Replies, Ticket};
pub(crate) use fetcher::Fetcher;
pub use fetcher::Isolation;
use read::{FetchReads, Found, Reader};
use response::Response;
pub(crate) use response::error_data;
pub(crate) use table::FetchTable;
use table::LogOffsets;

/// The partitions of a request, and the session that they belong to.
pub(crate) struct OpenTable {
    table: Box<FetchTable>,
    /// The id of the fetch session, or 0 if the fetch has none.
    session_id: i32,
    /// Whether unchanged partitions are omitted from the response.
    is_incremental: bool,
}

/// A validated Fetch request. Its connection keeps it while it waits for data or its deadline.
pub(crate) struct Fetch {
    pub(crate) context: RequestContext,
    pub(crate) ticket: Ticket,
    pub(crate) open: OpenTable,
    pub(crate) fetcher: Fetcher,
    pub(crate) rights: Rights,
    pub(crate) quota: Option<Meter>,
    pub(crate) min_bytes: usize,
    pub(crate) max_bytes: usize,
    /// When the fetch completes regardless of `min_bytes`.
    pub(crate) deadline: MonoTime,
}

/// Whether a fetch is read for the first time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    Later,
}

impl OpenTable {
    /// Applies a request to its session's table, or to `kept`, the table of the connection's last fetch without a
    /// session. `by_id` says whether the request identifies topics by id.
    ///
    /// # Errors
    /// Those of [`replication::fetch_session::FetchSessions::check_out`].
    pub(crate) fn of(
        broker: &Broker,
        request: &FetchRequest,
        by_id: bool,
        fetcher: &Fetcher,
        kept: &mut Option<Box<FetchTable>>,
        now: Now,
    ) -> Result<Self, ErrorCode> {
        // A consumer's session cannot evict a privileged one that is in use.
        let privileged = fetcher.is_follower();
        let session =
            SessionRequest { id: request.session_id, epoch: request.session_epoch, by_id, privileged };

        // An epoch of 0 or less marks a full fetch, which lists all its partitions.
        if session.epoch <= 0 {
            let mut table = kept.take().unwrap_or_default();

            // `begin` has the partitions read again if the table was last used by another fetcher, or if the metadata
            // has changed since a consumer's last request.
            table.begin(fetcher, broker.metadata_generation());
            table.replace(&request.topics, by_id, privileged);
            let session_id = broker.open_fetch_session(session, &table, now);
            return Ok(Self { table, session_id, is_incremental: false });
        }

        let mut table = broker.check_out_fetch_session(session, now)?;
        table.begin(fetcher, broker.metadata_generation());
        table.update(&request.topics, &request.forgotten_topics_data, by_id, privileged);

        // A session that has no partitions left is closed. Session id 0 tells the client that it has no session.
        if table.count() == 0 {
            broker.close_fetch_session(session.id);
            return Ok(Self { table, session_id: 0, is_incremental: false });
        }
        Ok(Self { table, session_id: session.id, is_incremental: true })
    }

    /// Returns the table to its session, or leaves it in `kept` for the connection's next fetch.
    fn release(self, broker: &Broker, kept: &mut Option<Box<FetchTable>>) {
        self.table.changes().stop_waiting();
        if self.session_id != 0 {
            broker.check_in_fetch_session(self.session_id, self.table);
        } else if self.table.is_resolved() {
            // Only a resolved table is kept, because its size is bounded by the hosted partitions, and not by what a
            // client can name.
            *kept = Some(self.table);
        }
    }
}

impl Fetch {
    /// Reads the partitions, and responds or parks in `connection`.
    pub(crate) fn start(
        self,
        broker: &Broker,
        replies: &Replies,
        connection: &mut ConnectionState,
        now: Now,
    ) {
        assert!(connection.parked.is_none(), "a Fetch starts only after the previous one has completed");
        self.open.table.changes().set_counts_bytes(self.min_bytes > 1);
        self.attempt(Attempt::First, broker, replies, connection, now);
    }

    /// Returns whether a parked fetch was woken, or has reached its deadline.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        self.deadline <= now.mono || !self.open.table.changes().is_awaited()
    }

    /// Like [`Fetch::start`], for a parked fetch that is due.
    pub(crate) fn resume(
        self,
        broker: &Broker,
        replies: &Replies,
        connection: &mut ConnectionState,
        now: Now,
    ) {
        self.attempt(Attempt::Later, broker, replies, connection, now);
    }

    /// Ends a parked fetch without a response, because its connection has closed.
    pub(crate) fn cancel(self, broker: &Broker) {
        self.open.release(broker, &mut None);
    }

    /// Asserts that the parked fetch has missed no change of its partitions.
    pub(crate) fn assert_current(&self) {
        let table = &self.open.table;
        table.assert_current(self.min_bytes <= 1 && table.changes().is_awaited());
    }

    /// Reads the pending partitions. Responds if the fetch is satisfied or has expired, and otherwise parks it.
    fn attempt(
        mut self,
        attempt: Attempt,
        broker: &Broker,
        replies: &Replies,
        connection: &mut ConnectionState,
        now: Now,
    ) {
        let reader =
            Reader { broker, fetcher: &self.fetcher, rights: &self.rights, max_bytes: self.max_bytes, now };
        let mut reads = reader.read(&mut self.open.table, &mut connection.ops);
        connection.ops.submit();

        // A read is delayed if it waits for tiered storage. Only the first attempt moves the deadline, so that later
        // attempts cannot extend the wait.
        if reads.is_delayed && attempt == Attempt::First {
            // As in Kafka, a remote read has its own timeout.
            self.deadline = now.mono.plus_ms(broker.config().remote_fetch_max_wait_ms.into());
        }
        let is_expired = self.deadline <= now.mono;

        // Remote reads that keep failing become errors only at the deadline of a parked fetch.
        if is_expired && attempt == Attempt::Later {
            self.fail_delayed(&mut reads);
        }

        if is_expired || self.is_satisfied(&reads) {
            return self.respond(reads, broker, replies, connection, now);
        }

        // The partitions that need no further read are settled. The connection is woken once the logs have grown by
        // the missing bytes.
        self.open.table.settle(self.open.is_incremental);
        let missing = self.min_bytes.saturating_sub(reads.bytes).max(1);
        self.open.table.changes().wait(&connection.waker, missing as u64);
        // After `expedite_follower_fetches`, a follower's waits are short for a while, so that it soon adds the
        // partitions that this broker has begun to lead. The limit is read after the wait has begun, so that a
        // concurrent call is not missed.
        if self.fetcher.is_follower()
            && let Some(limit) = broker.follower_deadline_limit(now)
        {
            self.deadline = self.deadline.min(limit);
        }
        connection.parked = Some(self);
    }

    fn is_satisfied(&self, reads: &FetchReads) -> bool {
        self.open.table.count() == 0
            || reads.must_respond
            || reads.bytes >= self.min_bytes.max(reads.is_delayed.into())
    }

    /// Turns the remote reads that keep failing into errors. This is done only at the deadline, because consumers
    /// retry this error without a backoff.
    fn fail_delayed(&mut self, reads: &mut FetchReads) {
        for read in &mut reads.found {
            if matches!(read.found, Found::Delayed(Delay::Failing)) {
                read.found = Found::Error(ErrorCode::KAFKA_STORAGE_ERROR);
                self.open.table.entry_mut(read.number).offsets = LogOffsets::UNKNOWN;
            }
        }
    }

    /// Sends the response with `reads`, and gives the table back to its session or to the connection.
    fn respond(
        mut self,
        mut reads: FetchReads,
        broker: &Broker,
        replies: &Replies,
        connection: &mut ConnectionState,
        now: Now,
    ) {
        // A throttled fetch gets no records.
        let throttle_time_ms =
            self.quota.as_ref().and_then(|quota| quota.admit_fetch(reads.bytes, now.mono).err());
        if throttle_time_ms.is_some() {
            for read in reads.found.iter_mut().filter(|read| matches!(read.found, Found::Records(_))) {
                read.found = Found::Nothing;
            }
        }

        let response = Response {
            broker,
            context: &self.context,
            fetcher: &self.fetcher,
            session_id: self.open.session_id,
            is_incremental: self.open.is_incremental,
            throttle_time_ms: throttle_time_ms.unwrap_or(0),
        };

        // `send` only encodes the reply, and notes the sent offsets in the table. `settle` then spares the next
        // request the partitions that are at their end and have no unsent offsets.
        let reply = response.send(&mut self.open.table, reads.found);
        self.open.table.settle(self.open.is_incremental);

        // The table is released before the response is sent, because the client may send its next request on another
        // connection.
        self.open.release(broker, &mut connection.fetch_table);
        replies.fulfil_and_wake(self.ticket, reply);
    }
}
