//! KRaft consensus as a deterministic state machine: leader election, voter changes, the high watermark, and
//! the formats of the `quorum-state` file and of snapshots.
//!
//! ```text
//! quorum-state, log offsets, requests, responses, time ─► Quorum ─► effects, requests, responses
//! ```
//! The crate does no I/O and reads no clock. The caller owns the log of `__cluster_metadata-0`, executes each
//! [`Effect`] in order, sends requests to other replicas, and reports how far the log is fsynced.
//!
//! Read the modules in this order:
//!
//! 1. [`node`] has the state machine [`Quorum`], its invariants, and how to drive it.
//! 2. `role` has one file for each Raft role, and `vote` has the rules for granting a vote.
//! 3. [`voters`] and [`voter_changes`] keep and change the voter set.
//! 4. [`log_divergence`] reconciles a follower's log with the leader's.
//! 5. [`fetch_messages`], `election_messages`, [`voter_change_messages`] and [`describe`] convert Kafka's messages.
//! 6. [`state_file`], [`snapshot`], [`control_records`] and [`batch`] are the stored formats.

pub mod batch;
pub mod control_records;
pub mod describe;
mod election_messages;
pub mod error;
pub mod fetch_messages;
pub mod log_divergence;
pub mod node;
mod request_round;
mod rng;
mod role;
pub mod snapshot;
pub mod state_file;
mod vote;
pub mod voter_change_messages;
pub mod voter_changes;
pub mod voters;

pub use batch::{Content, LogBatch, LogBatches};
pub use control_records::ControlRecord;
pub use error::Error;
pub use fetch_messages::{InboundRequest, Leadership, RaftRequest, RaftResponse, RequestSender};
pub use node::{Effect, Loaded, OutboundRequest, Quorum, RequestFailure, Settings, Timing};
pub use snapshot::{Snapshot, SnapshotId, SnapshotWriter};
pub use state_file::StateFile;
pub use vote::VoteRequest;
pub use voter_changes::Change;
pub use voters::{Endpoint, ReplicaKey, Voter, VoterHistory, VoterSet};
