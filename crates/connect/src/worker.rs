//! Runs connectors and tasks, each on its own thread. It wraps their calls with converters, transforms,
//! retries, offset commits and the dead letter queue.
//!
//! ```text
//! source task ─ poll ─► transforms ─► converters ─► producer ─ acknowledged ─► offsets
//! consumer ─► converters ─► transforms ─► put ─ sink task ─ pre_commit ─► the group's offsets
//! ```
//! [`crate::herder`] decides what runs where.

mod clients;
mod config;
mod connector;
mod errors;
mod isolation;
mod metrics;
mod offsets;
mod outlet;
mod sink;
mod source;
mod submitted;
mod task;
mod topics;

pub use config::WorkerConfig;
pub use metrics::TaskMetrics;
pub use offsets::{OffsetStore, SourceOffset};

pub(crate) use clients::{
    admin as admin_options, consumer as consumer_options, group_of, producer as producer_options,
};
pub(crate) use connector::{RunningConnector, start_connector};
pub(crate) use task::{Fence, Listener, RunningTask, TaskSetup, Wanted, converter, deadline, start_task};
pub(crate) use topics::make as make_topic;
