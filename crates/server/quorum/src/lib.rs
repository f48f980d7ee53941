//! KRaft consensus as a value: epochs, votes, voters, the high watermark and the formats of the quorum's files.
//!
//! ```text
//! state file + log, questions, answers, time ─► Quorum ─► write state, append, elected, high watermark, questions
//! ```
//! What this is not: it holds no log and no file and reads no clock. The caller owns the log of `__cluster_metadata-0`,
//! does what the effects say in their order, carries questions to other replicas, and reports what became durable.

pub mod batch;
mod chance;
pub mod control;
pub mod describe;
mod election;
pub mod error;
pub mod fetch;
pub mod joining;
pub mod logs;
pub mod membership;
pub mod node;
mod role;
mod round;
pub mod snapshot;
pub mod state_file;
mod vote;
pub mod voters;

pub use batch::{Content, LogBatch, LogBatches};
pub use control::ControlRecord;
pub use error::Error;
pub use fetch::{Answer, Asked, Asker, Leadership, Question};
pub use membership::Change;
pub use node::{Asking, Effect, Loaded, Quorum, Settings, Silence, Timing};
pub use snapshot::{Snapshot, SnapshotId, SnapshotWriter};
pub use state_file::StateFile;
pub use vote::Ballot;
pub use voters::{Endpoint, ReplicaKey, Voter, VoterHistory, VoterSet};
