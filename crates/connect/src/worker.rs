//! Runs connectors and tasks, each on its own thread, and wraps their calls with converters, transforms, retries,
//! offset commits and the dead letter queue.
//!
//! ```text
//! source task ─ poll ─► transforms ─► converters ─► producer ─ acknowledged ─► offsets
//! consumer ─► converters ─► transforms ─► put ─ sink task ─ pre_commit ─► the group's offsets
//! ```
//! [`crate::herder`] decides what runs where.

mod client_configs;
mod config;
mod connector;
mod converter_choice;
mod error_tolerance_and_dlq;
mod format_detection;
mod isolation_and_deadline;
mod metrics;
mod offset_store;
mod schema_headers;
mod schema_topic;
mod sink_task;
mod source_producer;
mod source_task;
mod submitted_records;
mod table_topics;
mod task;
mod task_health;
mod topic_configs;
mod topic_creation;

pub(crate) use client_configs::reads_committed;
pub(crate) use config::WorkerConfig;
pub use converter_choice::LEGACY_PREFIX;
pub(crate) use metrics::TaskMetrics;
pub(crate) use offset_store::{OffsetStore, SourceOffset};
pub(crate) use sink_task::copies::entry_after_reset;
pub(crate) use table_topics::{end_capture, has_table_topics};
pub(crate) use task_health::{TaskHealth, is_about_data};

pub(crate) use client_configs::{
    admin as admin_options, consumer as consumer_options, group_of, ignored_logins,
    producer as producer_options,
};
pub(crate) use connector::{ConnectorEvent, RunningConnector, start_connector};
pub(crate) use converter_choice::converter;
pub(crate) use format_detection::FormatDetection;
pub(crate) use task::{Fence, Listener, RunningTask, TargetState, TaskSetup, deadline, start_task};
pub(crate) use topic_creation::make as make_topic;
