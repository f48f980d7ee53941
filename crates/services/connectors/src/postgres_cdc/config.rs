//! The settings, with Debezium's names.

use std::time::Duration;

use connect::config::{Config, ConfigKey, Type, Validator, Width};
use connect::{Release, Result};

use super::columns::{Durations, Times, ValueModes};
use super::logical_message::{self, Messages};
use super::replica_identity;
use crate::common::cdc::config::{SnapshotMode, key, patterns};
use crate::common::cdc::heartbeat::{self, Heartbeat};
use crate::common::cdc::include_exclude::{self, Selection};
use crate::common::cdc::signal;
use crate::common::cdc::signal_topic::{self, SignalTopic};
use crate::common::cdc::transaction_metadata::{self, TransactionMetadata};
use crate::common::cdc::types::Decimals;
use crate::common::config_keys::joined;
use crate::common::jdbc_url::{Address, Login};

const POSTGRES: &str = "Postgres";
const EVENTS: &str = "Events";

pub(super) const KEYS: &[ConfigKey] = joined!(
    OWN_KEYS,
    logical_message::KEYS,
    include_exclude::KEYS,
    signal::KEYS,
    signal_topic::KEYS,
    heartbeat::KEYS,
    transaction_metadata::KEYS
);

const OWN_KEYS: &[ConfigKey] = &[
    key("database.hostname", Type::String, "Host name of the database server.").shown(POSTGRES, 1, Width::Medium, "Hostname"),
    key("database.port", Type::Int, "Port of the database server.")
        .default("5432")
        .validator(Validator::Between(1, 65535))
        .shown(POSTGRES, 2, Width::Short, "Port"),
    key("database.user", Type::String, "Database user; needs the REPLICATION privilege.").shown(POSTGRES, 3, Width::Short, "User"),
    key("database.password", Type::Password, "Password of the database user.").null().shown(POSTGRES, 4, Width::Short, "Password"),
    key("database.dbname", Type::String, "Name of the database.").shown(POSTGRES, 5, Width::Medium, "Database"),
    key("database.sslmode", Type::String, "Whether the connection uses TLS, and how the server certificate is verified.")
        .default("prefer")
        .validator(Validator::OneOfAnyCase(&["disable", "allow", "prefer", "require", "verify-ca", "verify-full"]))
        .shown(POSTGRES, 6, Width::Short, "SSL mode"),
    key("database.sslrootcert", Type::String, "File of trusted CA certificates.").null(),
    key("database.sslcert", Type::String, "PEM file with the client certificate.").null(),
    key("database.sslkey", Type::String, "File with the client's unencrypted private key, PEM or DER.").null(),
    key("topic.prefix", Type::String, "Prefix of topic names, before schema and table. It is also the permanent identity of this source.")
        .null()
        .shown(POSTGRES, 7, Width::Medium, "Topic prefix"),
    key("database.server.name", Type::String, "The older name of topic.prefix.").null(),
    key("plugin.name", Type::String, "Accepted for existing configurations: the plugin is always pgoutput, which every server has.")
        .default("pgoutput"),
    key("slot.name", Type::String, "The replication slot; each connector needs one of its own.")
        .default("debezium")
        .validator(Validator::Check(check_slot)),
    key("slot.drop.on.stop", Type::Boolean, "Whether the replication slot is dropped when the connector stops. If so, changes made before it restarts \
     are missed.")
        .default("false"),
    key("publication.name", Type::String, "The publication that defines which tables are streamed.").default("dbz_publication"),
    key("publish.via.partition.root", Type::Boolean, "Whether a new publication reports the rows of partitions under their partitioned table.").default("false"),
    key("publication.autocreate.mode", Type::String, "If the publication is missing: create it for all tables, create it for the captured tables (filtered), \
     or fail (disabled).")
        .default("all_tables")
        .validator(Validator::OneOfAnyCase(&["all_tables", "filtered", "disabled"])),
    patterns("schema.include.list", "Schemas to capture, as regular expressions; all if empty."),
    patterns("schema.exclude.list", "Schemas not to capture."),
    patterns("table.include.list", "Tables to capture, as regular expressions for schema.table; all if empty."),
    patterns("table.exclude.list", "Tables not to capture."),
    patterns("column.include.list", "Columns to capture, as regular expressions for schema.table.column; all if empty."),
    patterns("column.exclude.list", "Columns not to capture."),
    patterns("column.mask.with.*.chars", "Text columns whose values are masked with asterisks; write the number of asterisks in place of *."),
    patterns("column.truncate.to.*.chars", "Text or binary columns to truncate; write the length in place of *."),
    patterns("column.whitelist", "The older name of column.include.list."),
    patterns("column.blacklist", "The older name of column.exclude.list."),
    patterns("schema.whitelist", "The older name of schema.include.list."),
    patterns("schema.blacklist", "The older name of schema.exclude.list."),
    patterns("table.whitelist", "The older name of table.include.list."),
    patterns("table.blacklist", "The older name of table.exclude.list."),
    crate::common::cdc::name_adjustment::FIELDS,
    crate::common::cdc::name_adjustment::SANITIZE,
    crate::common::cdc::name_adjustment::SCHEMAS,
    key("message.key.columns", Type::String, "Key columns to use instead of the primary key: schema.table:one,two;…").null(),
    key("snapshot.mode", Type::String, "When existing rows are snapshotted: on first start (initial), on first start with no streaming \
     afterwards (initial_only), on every start (always), or never (no_data).")
        .default("initial")
        .validator(Validator::OneOfAnyCase(&["initial", "initial_only", "always", "no_data", "never", "when_needed", "exported"])),
    key("snapshot.fetch.size", Type::Int, "Accepted for existing configurations: rows are read on demand.").null(),
    key("decimal.handling.mode", Type::String, "Representation of NUMERIC: an exact decimal (precise), a double or a string.")
        .default("precise")
        .validator(Validator::OneOfAnyCase(&["precise", "double", "string"]))
        .shown(EVENTS, 1, Width::Short, "Decimal Handling"),
    key("time.precision.mode", Type::String, "Precision of temporal values: that of the column (adaptive), or Connect's logical types with \
     milliseconds (connect). With isostring, they are ISO 8601 text.")
        .default("adaptive")
        .validator(Validator::OneOfAnyCase(&["adaptive", "adaptive_time_microseconds", "connect", "isostring"]))
        .shown(EVENTS, 2, Width::Short, "Time Precision"),
    key("interval.handling.mode", Type::String, "Representation of INTERVAL: a number of microseconds, or a string. Unless it is set, one with months counts as a lossy conversion.")
        .default("numeric")
        .validator(Validator::OneOfAnyCase(&["numeric", "string"])),
    key("unavailable.value.placeholder", Type::String, "Placeholder for an unchanged large (TOAST) value, which the server does not send.")
        .default(formats::captured::PLACEHOLDER),
    key("tombstones.on.delete", Type::Boolean, "Whether a delete is followed by a tombstone, so that compaction removes the key.")
        .default("true")
        .shown(EVENTS, 3, Width::Short, "Change the behaviour of Debezium with regards to delete operations"),
    key("skipped.operations", Type::List, "Operations to skip: c, u, d, t. Unless it is set, a skipped truncation counts as lossy.").default("t"),
    key("truncate.handling.mode", Type::String, "The older way to emit (include) or skip truncations.").null().validator(Validator::OneOfAnyCase(&["include", "skip"])),
    replica_identity::KEY,
    key("max.batch.size", Type::Int, "Maximum number of records per batch.").default("2048").validator(Validator::AtLeast(1)),
    key("max.queue.size", Type::Int, "Accepted for existing configurations.").default("8192"),
    key("poll.interval.ms", Type::Long, "How long one poll waits for changes.")
        .default("500")
        .validator(Validator::AtLeast(1)),
    key("status.update.interval.ms", Type::Int, "Interval at which the connector reports its position to the server.")
        .default("10000")
        .validator(Validator::AtLeast(1)),
];

fn check_slot(name: &str) -> std::result::Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    if !name.is_empty() && name.len() < 64 && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err("a slot name must have 1 to 63 lowercase letters, digits and underscores".to_owned())
}

#[derive(Debug)]
pub(super) struct Settings {
    /// The connector's name.
    pub(super) connector: String,
    pub(super) created_by: Release,
    pub(super) address: Address,
    pub(super) login: Login,
    pub(super) slot: String,
    pub(super) drop_slot: bool,
    pub(super) publication: String,
    pub(super) via_root: bool,
    pub(super) replica_identities: Vec<replica_identity::Rule>,
    /// The setting `publication.autocreate.mode`, in lower case.
    pub(super) publish: String,
    pub(super) snapshot: SnapshotMode,
    pub(super) forms: ValueModes,
    pub(super) batch: usize,
    pub(super) poll_interval: Duration,
    pub(super) status_interval: Duration,
    /// Whether the connector starts over when the slot no longer has its position.
    pub(super) tolerates_gap: bool,
    pub(super) selection: Selection,
    pub(super) messages: Messages,
    pub(super) heartbeat: Heartbeat,
    pub(super) signal_topic: Option<SignalTopic>,
    pub(super) transactions: TransactionMetadata,
}

impl Settings {
    /// Reads the settings. `tolerates_gap` is set if a slot that does not continue the stored offset is accepted,
    /// instead of failing the task.
    pub(super) fn of(config: &Config) -> Result<Self> {
        let text = |name: &str| config.string(name).to_owned();
        let word = |name: &str| config.string(name).to_ascii_lowercase();
        let port = u16::try_from(config.int("database.port")).unwrap_or(5432);
        let mut address = Address {
            kind: "postgresql".to_owned(),
            database: text("database.dbname"),
            ..Address::default()
        };
        address.hosts.push((text("database.hostname"), Some(port)));
        address.parameters.extend([("sslmode".to_owned(), word("database.sslmode"))]);
        for name in ["sslrootcert", "sslcert", "sslkey"] {
            let value = config.optional(&format!("database.{name}")).map(str::to_owned);
            address.parameters.extend(value.map(|value| (name.to_owned(), value)));
        }

        let mut selection = Selection::of(config, KEYS, "schema")?;
        if let Some(mode) = config.optional("truncate.handling.mode") {
            selection.skip_truncations(mode.eq_ignore_ascii_case("skip"));
        }

        Ok(Self {
            connector: config.originals().get("name").cloned().unwrap_or_default(),
            created_by: config.created_by(),
            address,
            login: Login::new(config.optional("database.user"), config.optional("database.password")),
            slot: text("slot.name"),
            drop_slot: config.boolean("slot.drop.on.stop"),
            publication: text("publication.name"),
            replica_identities: replica_identity::rules(config)?,
            via_root: config.boolean("publish.via.partition.root"),
            publish: word("publication.autocreate.mode"),
            snapshot: match &*word("snapshot.mode") {
                "initial_only" => SnapshotMode::InitialOnly,
                "always" => SnapshotMode::Always,
                "never" | "no_data" => SnapshotMode::Never,
                _ => SnapshotMode::Initial,
            },
            forms: ValueModes {
                binary: selection.binary,
                trims_padding: selection.has_table_topics,
                decimals: match &*word("decimal.handling.mode") {
                    "double" => Decimals::Double,
                    "string" => Decimals::Text,
                    _ => Decimals::Precise,
                },
                times: match &*word("time.precision.mode") {
                    "connect" => Times::Connect,
                    "isostring" => Times::Iso,
                    "adaptive" => Times::Adaptive,
                    _ => Times::AdaptiveMicros,
                },
                durations: if word("interval.handling.mode") == "string" {
                    Durations::Text
                } else if config.originals().contains_key("interval.handling.mode") {
                    Durations::Micros
                } else {
                    Durations::ExactMicros
                },
                unavailable: text("unavailable.value.placeholder"),
            },
            batch: config.size("max.batch.size"),
            poll_interval: config.millis("poll.interval.ms"),
            status_interval: config.millis("status.update.interval.ms"),

            // A slot that is dropped at each stop never continues the offset, and these two modes take a new snapshot
            // in that case.
            tolerates_gap: config.boolean("slot.drop.on.stop")
                || matches!(&*word("snapshot.mode"), "when_needed" | "always"),
            messages: Messages::of(config, &selection)?,
            heartbeat: Heartbeat::of(config, &selection.prefix),
            signal_topic: SignalTopic::of(config, &selection.prefix)?,
            transactions: TransactionMetadata::of(config, &selection.prefix),
            selection,
        })
    }
}
