//! What a broker reports about the records of a topic that failed schema validation or could not be checked.
//!
//! [`BrokerReport`] is the JSON of the topic config [`base::config::schema_validation::REPORT`]. Tools of other
//! releases read that JSON, so the field names must not change.

use base::config::schema_validation::ValidationAction;
use serde::{Deserialize, Serialize};

/// What one broker has seen since it started or the validation was turned on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BrokerReport {
    /// The totals by action and fault.
    pub counts: Vec<FaultCount>,
    /// The latest causes, newest first.
    pub recent: Vec<Incident>,
    /// Why the broker cannot check records.
    pub problem: Option<String>,
}

/// The records that had one kind of fault under one action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FaultCount {
    /// Whether the records were refused or appended.
    #[serde(with = "ActionName")]
    pub action: ValidationAction,
    /// The kind of fault.
    #[serde(rename = "reason")]
    pub fault: Fault,
    /// The number of records.
    pub records: u64,
}

/// The records that had one cause.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Incident {
    /// When the last of the records arrived.
    pub time_ms: i64,
    /// The cause that the records have in common.
    #[serde(flatten)]
    pub cause: Cause,
    /// The number of records.
    pub records: u64,
}

/// A fault of one client's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cause {
    /// Whether the records were refused or appended.
    #[serde(with = "ActionName")]
    pub action: ValidationAction,
    /// The kind of fault.
    #[serde(rename = "reason")]
    pub fault: Fault,
    /// The reason as the producer gets it.
    pub message: String,
    /// The producer's client id.
    pub client_id: String,
    /// The producer's principal.
    pub principal: String,
}

/// Why a record did not pass schema validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Fault {
    /// The record names no schema.
    NoId,
    /// The record's schema is not a live version of its subject.
    NotRegistered,
    /// The record's data does not match its schema.
    InvalidBody,
    /// The record could not be checked.
    Unchecked,
}

impl Fault {
    /// Returns the fault's label in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::NoId => "no_id",
            Self::NotRegistered => "not_registered",
            Self::InvalidBody => "invalid_body",
            Self::Unchecked => "unchecked",
        }
    }
}

/// Serializes a [`ValidationAction`], because `base` does not depend on serde.
#[derive(Serialize, Deserialize)]
#[serde(remote = "ValidationAction", rename_all = "snake_case")]
enum ActionName {
    Refuse,
    Count,
}

impl FaultCount {
    /// Creates a count.
    pub fn new(action: ValidationAction, fault: Fault, records: u64) -> Self {
        Self { action, fault, records }
    }
}

impl Incident {
    /// Creates an incident whose last record arrived at `time_ms`.
    pub fn new(time_ms: i64, cause: Cause, records: u64) -> Self {
        Self { time_ms, cause, records }
    }
}

impl Cause {
    /// Creates a cause.
    pub fn new(
        action: ValidationAction,
        fault: Fault,
        message: String,
        client_id: String,
        principal: String,
    ) -> Self {
        Self { action, fault, message, client_id, principal }
    }
}
