//! Kafka Connect: streams data between topics and external systems, driven by configuration.
//!
//! This is the API that connectors are written against. A connector has four parts (see the `connectors`
//! crate):
//!
//! ```text
//! KEYS       its config definitions                &[ConfigKey]        for validation, docs and REST
//! Connector  splits the work into tasks            trait Connector
//! a task     moves records                         trait SourceTask    poll → records with source offsets
//!                                                  trait SinkTask      put(records), flush
//! PLUGIN     its class names, its keys, and the constructors of the connector and its tasks
//! ```
//! [`data`] has the data model. An error's [`ErrorKind`] tells whether it is retriable.
//!
//! Invariant: a connector sees Kafka only through its records and its context. The worker handles converters,
//! transforms, retries, offsets and the dead letter queue.
//!
//! # Reading order
//!
//! To write a connector, read [`Connector`], [`SourceTask`] or [`SinkTask`], and then [`data`] and [`config`].
//! [`preview`] and [`standalone`] run a connector.
//!
//! To follow a worker from the top down, read these modules:
//!
//! 1. [`standalone`], [`distributed`] and [`embedded`] start a worker in each of the three modes.
//! 2. `rest` serves the REST API, and passes each request to the herder.
//! 3. `herder` writes the desired state to the `store`, and starts and stops connectors and tasks to match it.
//! 4. `worker` runs one connector or task, with its [`converter`]s and its `transform`s.
//! 5. [`external`] runs the plugins that are not built in, as child processes.

pub mod config;
mod config_providers;
mod connector;
mod connector_config;
pub mod consumer_position;
pub mod converter;
pub mod data;
pub mod distributed;
pub mod embedded;
mod error;
pub mod external;
pub mod files;
#[doc(hidden)]
pub mod herder;
mod lease;
mod owners;
pub mod path_policy;
mod plugin;
pub mod preview;
mod record;
mod release;
#[doc(hidden)]
pub mod rest;
pub mod standalone;
mod status;
mod store;
mod topic_identity;
#[doc(hidden)]
pub mod transform;
mod unused_settings;
mod warnings;
#[doc(hidden)]
pub mod worker;

pub use async_trait::async_trait;
pub use base::config::kinds::Password;
pub use base::config::tiered_storage::{Azure, Gcs};
pub use config::{Config, ConfigKey, Importance, Properties, Type, Validation, Validator};
pub use config_providers::Providers;
pub use connector::{
    CapturedTable, Connector, ConnectorContext, DeliveryListener, DestinationContent, ErrantRecordReporter,
    OffsetChanges, Progress, RepairStep, SinkOffsets, SinkTask, SinkTaskContext, SourceReports, SourceTask,
    SourceTaskContext, StoredOffsets, Sweep, SweepOutcome, TopicState,
};
pub use data::{Schema, SchemaAndValue, SchemaRef, Struct, Value};
pub use error::{Error, ErrorKind, Result};
pub use plugin::{Plugin, Tasks, find_plugin};
pub use record::{ConnectRecord, OffsetMap, SinkRecord, SourceRecord};
pub use release::Release;
pub use status::{State, Status, TaskId};
pub use topic_identity::TopicIdentity;
pub use warnings::{InputProblem, Warning, Warnings};
