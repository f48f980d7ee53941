//! The records of the topic `_schemas`, key and value in JSON.
//!
//! ```text
//! {"keytype":"SCHEMA","subject":"orders-value","version":1,"magic":1}  →  {"subject":…,"version":1,"id":7,"schema":…,"deleted":false}
//! {"keytype":"CONFIG","subject":null,"magic":0}                        →  {"compatibilityLevel":"FULL"}
//! ```

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use schema::Definition;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "keytype")]
pub(crate) enum Key {
    #[serde(rename = "SCHEMA")]
    Schema { subject: String, version: i32, magic: i32 },
    #[serde(rename = "CONFIG")]
    Config { subject: Option<String>, magic: i32 },
    #[serde(rename = "MODE")]
    Mode { subject: Option<String>, magic: i32 },
    #[serde(rename = "DELETE_SUBJECT")]
    DeleteSubject { subject: String, magic: i32 },
    #[serde(rename = "CLEAR_SUBJECT")]
    ClearSubject { subject: String, magic: i32 },
    /// A marker that a writer waits for. With the subject [`LAST_ID`], its value is the highest id so far.
    #[serde(rename = "NOOP")]
    Noop { subject: Option<String>, magic: i32 },
    /// Contexts are derived from subject names, so this record carries nothing.
    #[serde(rename = "CONTEXT")]
    Context {},
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SchemaValue {
    pub(crate) subject: String,
    pub(crate) version: i32,
    pub(crate) id: i32,
    #[serde(flatten)]
    pub(crate) definition: Definition,
    #[serde(flatten)]
    pub(crate) contract: Contract,
    #[serde(default)]
    pub(crate) deleted: bool,
}

/// The `NOOP` record with the highest id so far, which keeps ids from being reused once permanently deleted schemas
/// are compacted away. Other registries skip `NOOP` records.
pub(crate) const LAST_ID: &str = "__ottla_last_id";
/// The `NOOP` record with the id at which allocation continues after the highest possible one was used.
pub(crate) const NEXT_ID: &str = "__ottla_next_id";
/// The `NOOP` record with the id of the last restore after which ids were skipped.
pub(crate) const RESTORE: &str = "__ottla_restore";
/// The `NOOP` record with the id of the last failover of a cluster mirror after which ids were skipped.
pub(crate) const FAILOVER: &str = "__ottla_failover";
/// Followed by an id, the `NOOP` record that keeps the id of a permanently deleted version.
pub(crate) const RETIRED_ID: &str = "__ottla_retired_id_";

/// The config of a subject, a context or the registry: `compatibilityLevel`, `normalize`, `alias` and so on.
pub(crate) type ConfigValue = Map<String, Json>;

/// The data contract of a schema. The registry stores it and clients run its rules. Null means absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Contract {
    #[serde(skip_serializing_if = "Json::is_null")]
    pub(crate) metadata: Json,
    #[serde(rename = "ruleSet", skip_serializing_if = "Json::is_null")]
    pub(crate) rules: Json,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ModeValue {
    pub(crate) mode: Mode,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeleteValue {
    pub(crate) subject: String,
    pub(crate) version: i32,
}

/// The mode, which determines the allowed writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mode {
    #[default]
    #[serde(rename = "READWRITE")]
    ReadWrite,
    #[serde(rename = "READONLY")]
    ReadOnly,
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Clients supply ids and versions themselves.
    #[serde(rename = "IMPORT")]
    Import,
}

/// A record to write. A record without a value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) key: Key,
    pub(crate) value: Option<String>,
}

impl Change {
    pub(crate) fn new(key: Key, value: &impl Serialize) -> Self {
        Self { key, value: Some(serde_json::to_string(value).expect("records are JSON")) }
    }

    pub(crate) fn delete(key: Key) -> Self {
        Self { key, value: None }
    }
}
