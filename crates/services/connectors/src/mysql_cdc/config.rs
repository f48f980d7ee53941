//! The settings, with Debezium's names.

use std::sync::Arc;
use std::time::Duration;

use connect::config::{Config, ConfigKey, Type, Validator};
use connect::{Error, OffsetMap, Result, Schema, SchemaRef};

use super::columns::{InvalidDates, Modes};
use super::gtid_filter::{self, GtidFilter};
use crate::common::cdc::config::{SnapshotMode, key, patterns};
use crate::common::cdc::envelope;
use crate::common::cdc::heartbeat::{self, Heartbeat};
use crate::common::cdc::include_exclude::{self, Selection};
use crate::common::cdc::offsets::SERVER;
use crate::common::cdc::signal;
use crate::common::cdc::signal_topic::{self, SignalTopic};
use crate::common::cdc::transaction_metadata::{self, TransactionMetadata};
use crate::common::cdc::types::Decimals;
use crate::common::config_keys::joined;
use crate::common::tls::{self, Trust};

const SYSTEM_DATABASES: [&str; 4] = ["mysql", "sys", "performance_schema", "information_schema"];

pub(super) const KEYS: &[ConfigKey] = joined!(
    OWN_KEYS,
    gtid_filter::KEYS,
    include_exclude::KEYS,
    signal::KEYS,
    signal_topic::KEYS,
    heartbeat::KEYS,
    transaction_metadata::KEYS
);

const OWN_KEYS: &[ConfigKey] = &[
    key("database.hostname", Type::String, "Host name of the database server."),
    key("database.port", Type::Int, "Port of the database server.").default("3306").validator(Validator::Between(1, 65535)),
    key("database.user", Type::String, "Database user; needs SELECT, RELOAD, REPLICATION SLAVE and REPLICATION CLIENT."),
    key("database.password", Type::Password, "Password of the database user.").null(),
    key("database.server.id", Type::Long, "The id under which the connector reads the binlog. It must differ from that of every other replica. If unset, it is random.")
        .null()
        .validator(Validator::Between(1, u32::MAX as i64)),
    key("database.ssl.mode", Type::String, "Whether the connection uses TLS, and how the server certificate is verified.")
        .default("preferred")
        .validator(Validator::OneOfAnyCase(&["disabled", "preferred", "required", "verify_ca", "verify_identity", "disable", "trust", "verify-ca", "verify-full"])),
    key("database.ssl.truststore", Type::String, "File of trusted CA certificates: PEM, PKCS #12 or JKS.").null(),
    key("database.ssl.truststore.password", Type::Password, "Password of the trust store.").null(),
    key("database.ssl.keystore", Type::String, "File with the client's certificate and key. With it, the server's certificate is always verified.").null(),
    key("database.ssl.keystore.password", Type::Password, "Password of the key store.").null(),
    key("connect.timeout.ms", Type::Int, "How long connecting and logging in may take.").default("30000").validator(Validator::AtLeast(1)),
    key("topic.prefix", Type::String, "Prefix of topic names, before database and table. It is also the permanent identity of this source.").null(),
    key("database.server.name", Type::String, "The older name of topic.prefix.").null(),
    patterns("database.include.list", "Databases to capture, as regular expressions; all but the system's if empty."),
    patterns("database.exclude.list", "Databases not to capture."),
    patterns("table.include.list", "Tables to capture, as regular expressions for database.table; all if empty."),
    patterns("table.exclude.list", "Tables not to capture."),
    patterns("column.include.list", "Columns to capture, as regular expressions for database.table.column; all if empty."),
    patterns("column.exclude.list", "Columns not to capture."),
    patterns("column.mask.with.*.chars", "Text columns whose values are masked with asterisks; write the number of asterisks in place of *."),
    patterns("column.truncate.to.*.chars", "Text or binary columns to truncate; write the length in place of *."),
    patterns("database.whitelist", "The older name of database.include.list."),
    patterns("database.blacklist", "The older name of database.exclude.list."),
    patterns("table.whitelist", "The older name of table.include.list."),
    patterns("table.blacklist", "The older name of table.exclude.list."),
    patterns("column.whitelist", "The older name of column.include.list."),
    patterns("column.blacklist", "The older name of column.exclude.list."),
    crate::common::cdc::name_adjustment::FIELDS,
    crate::common::cdc::name_adjustment::SANITIZE,
    crate::common::cdc::name_adjustment::SCHEMAS,
    key("message.key.columns", Type::String, "Key columns to use instead of the primary key: database.table:one,two;…").null(),
    key("snapshot.mode", Type::String, "When existing rows are read: on first start (initial), on first start with no streaming afterwards \
     (initial_only), also when the offset is no longer in the binlog (when_needed), on every start (always), or not at all (no_data or \
     schema_only). With never, the connector starts at the oldest binlog.")
        .default("initial")
        .validator(Validator::OneOfAnyCase(&["initial", "initial_only", "when_needed", "always", "no_data", "schema_only", "recovery", "schema_only_recovery", "never"])),
    key("snapshot.locking.mode", Type::String, "Whether writes are blocked for the moment in which a MySQL snapshot begins (minimal), until it ends (extended), or not (none). \
        MariaDB needs no minimal lock.")
        .default("minimal")
        .validator(Validator::OneOfAnyCase(&["minimal", "extended", "none"])),
    key("snapshot.lock.timeout.ms", Type::Long, "How long a snapshot waits for its lock.").default("10000").validator(Validator::AtLeast(1)),
    key("include.schema.changes", Type::Boolean, "Whether DDL statements are written to the topic named topic.prefix.").default("true"),
    key("decimal.handling.mode", Type::String, "Representation of DECIMAL: an exact decimal (precise), a double or a string.")
        .default("precise")
        .validator(Validator::OneOfAnyCase(&["precise", "double", "string"])),
    key("bigint.unsigned.handling.mode", Type::String, "Representation of BIGINT UNSIGNED: a long, for which larger values are errors, or an exact decimal (precise).")
        .default("long")
        .validator(Validator::OneOfAnyCase(&["long", "precise"])),
    key("time.precision.mode", Type::String, "Precision of temporal values: that of the column (adaptive_time_microseconds), or Connect's logical types with \
     milliseconds (connect).")
        .default("adaptive_time_microseconds")
        .validator(Validator::OneOfAnyCase(&["adaptive_time_microseconds", "connect"])),
    key("database.zeroDateTimeBehavior", Type::String, "Whether a date such as 0000-00-00 is an error, or becomes null, and 1970-01-01 in a NOT NULL column. Unless it is set, the latter applies and counts as a lossy conversion.")
        .null()
        .validator(Validator::OneOfAnyCase(&["EXCEPTION", "CONVERT_TO_NULL", "convertToNull"])),
    key("include.query", Type::Boolean, "Whether source.query has the statement of a change. MySQL logs it with binlog_rows_query_log_events=ON.").default("false"),
    key("topic.naming.strategy", Type::String, "How topics are named: by prefix, database and table.")
        .null()
        .validator(Validator::OneOf(&["io.debezium.schema.DefaultTopicNamingStrategy", "io.debezium.schema.SchemaTopicNamingStrategy"])),
    key("tombstones.on.delete", Type::Boolean, "Whether a delete is followed by a tombstone, so that compaction removes the key.").default("true"),
    key("skipped.operations", Type::List, "Operations to skip: c, u, d, t, or none. Unless it is set, a skipped truncation counts as lossy.").default("t").validator(Validator::OneOfAnyCase(&["c", "u", "d", "t", "none"])),
    key("max.batch.size", Type::Int, "Number of records at which a batch ends.").default("2048").validator(Validator::AtLeast(1)),
    key("poll.interval.ms", Type::Long, "How long one poll waits for changes.").default("500").validator(Validator::AtLeast(1)),
    key("schema.history.internal.*", Type::String, "Accepted for existing configurations: there is no schema history topic.").null(),
    key("database.history.*", Type::String, "The older name of schema.history.internal.*.").null(),
];

pub(super) struct Settings {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) user: String,
    pub(super) password: String,
    pub(super) tls: Option<rustls::ClientConfig>,
    pub(super) requires_tls: bool,
    pub(super) connect_timeout: Duration,
    pub(super) server_id: u32,
    pub(super) selection: Selection,
    pub(super) heartbeat: Heartbeat,
    pub(super) signal_topic: Option<SignalTopic>,
    pub(super) transactions: TransactionMetadata,
    /// The include and exclude lists as text, to notice when they change.
    pub(super) filters: String,
    pub(super) snapshot: SnapshotMode,
    /// Whether streaming starts at the oldest binlog file: `snapshot.mode=never`.
    pub(super) starts_at_oldest: bool,
    /// Whether the connector starts over when the binlog no longer has its position.
    pub(super) tolerates_gap: bool,
    /// How long a snapshot waits for its lock, or `None` if it takes no lock.
    pub(super) lock_timeout: Option<Duration>,
    pub(super) gtid_filter: GtidFilter,
    pub(super) keeps_lock: bool,
    pub(super) includes_query: bool,
    pub(super) schema_changes: bool,
    pub(super) modes: Modes,
    pub(super) batch: usize,
    pub(super) poll_interval: Duration,
    pub(super) partition: Arc<OffsetMap>,
    /// The connector's name in the envelope's `source.connector`: `mysql` or `mariadb`.
    pub(super) label: &'static str,
    /// The schema of the envelope's `source`.
    pub(super) source: SchemaRef,
}

impl Settings {
    /// Reads the settings. `label` names the connector in the names of Debezium's schemas, such as `mysql`.
    pub(super) fn of(config: &Config, label: &'static str) -> Result<Self> {
        let word = |name: &str| config.string(name).to_ascii_lowercase();
        let (selection, snapshot) = (Selection::of(config, KEYS, "database")?, word("snapshot.mode"));
        if config.boolean("include.query") && selection.hides_columns() {
            return Err(Error::config("include.query would expose the values of masked or excluded columns"));
        }

        let mut stores = tls::renamed(
            config,
            &[
                ("ssl.truststore.location", "database.ssl.truststore"),
                ("ssl.truststore.password", "database.ssl.truststore.password"),
                ("ssl.keystore.location", "database.ssl.keystore"),
                ("ssl.keystore.password", "database.ssl.keystore.password"),
            ],
        );

        let source = [
            ("table", Schema::string().optional()),
            ("server_id", Schema::int64()),
            ("gtid", Schema::string().optional()),
            ("file", Schema::string()),
            ("pos", Schema::int64()),
            ("row", Schema::int32()),
            ("thread", Schema::int64().optional()),
            ("query", Schema::string().optional()),
        ];
        let source = Schema::structure(envelope::common_source_fields().into_iter().chain(source));

        Ok(Self {
            host: config.string("database.hostname").to_owned(),
            port: config.int("database.port") as u16,
            user: config.string("database.user").to_owned(),
            password: config.string("database.password").to_owned(),
            tls: match &*word("database.ssl.mode") {
                "disabled" | "disable" => None,
                "verify_identity" | "verify-full" => Some(tls::with_stores(stores)?),

                // A key store or trust store makes even the modes `preferred` and `required` verify the server. An
                // empty identification algorithm checks the certificate, but not the host name.
                mode if mode.starts_with("verify") || !stores.is_empty() => {
                    stores.insert("ssl.endpoint.identification.algorithm".to_owned(), String::new());
                    Some(tls::with_stores(stores)?)
                }
                _ => Some(tls::client(&Trust::Anybody)?),
            },
            requires_tls: word("database.ssl.mode") != "preferred",
            connect_timeout: config.millis("connect.timeout.ms"),
            server_id: match config.int("database.server.id") {
                // 0 means that the id is unset. The last 32 bits of a version-4 UUID are all random, and bit 30 is set
                // so that the id is neither 0 nor small.
                0 => uuid::Uuid::new_v4().as_u128() as u32 | 1 << 30,
                id => id as u32,
            },
            snapshot: match &*snapshot {
                "initial" | "when_needed" => SnapshotMode::Initial,
                "initial_only" => SnapshotMode::InitialOnly,
                "always" => SnapshotMode::Always,
                _ => SnapshotMode::Never,
            },
            starts_at_oldest: snapshot == "never",
            tolerates_gap: snapshot == "when_needed",
            lock_timeout: (word("snapshot.locking.mode") != "none")
                .then(|| config.millis("snapshot.lock.timeout.ms")),
            gtid_filter: GtidFilter::of(config)?,
            keeps_lock: word("snapshot.locking.mode") == "extended",
            includes_query: config.boolean("include.query"),
            schema_changes: config.boolean("include.schema.changes"),
            modes: Modes {
                binary: selection.binary,
                decimals: match &*word("decimal.handling.mode") {
                    "double" => Decimals::Double,
                    "string" => Decimals::Text,
                    _ => Decimals::Precise,
                },
                connect_times: word("time.precision.mode") == "connect",
                invalid_dates: match &*word("database.zeroDateTimeBehavior") {
                    "" => InvalidDates::Lossy,
                    "exception" => InvalidDates::Refused,
                    _ => InvalidDates::Replaced,
                },
                precise_unsigned: word("bigint.unsigned.handling.mode") == "precise",
            },
            batch: config.size("max.batch.size"),
            poll_interval: config.millis("poll.interval.ms"),
            partition: Arc::new(OffsetMap::from_iter([(
                SERVER.to_owned(),
                selection.prefix.as_str().into(),
            )])),
            heartbeat: Heartbeat::of(config, &selection.prefix),
            signal_topic: SignalTopic::of(config, &selection.prefix)?,
            transactions: TransactionMetadata::of(config, &selection.prefix),
            selection,
            filters: config
                .originals()
                .iter()
                .filter(|(name, _)| name.ends_with("list") || name.starts_with("signal."))
                .map(|(name, list)| format!("{name}={list}\n"))
                .collect(),
            label,
            source: source.named(format!("io.debezium.connector.{label}.Source")).into(),
        })
    }

    pub(super) fn takes_database(&self, database: &str) -> bool {
        !SYSTEM_DATABASES.contains(&database) && self.selection.takes_namespace(database)
    }

    /// Whether the database can have captured tables.
    pub(super) fn tracks_database(&self, database: &str) -> bool {
        self.takes_database(database)
            || self
                .selection
                .signal_table()
                .is_some_and(|(signal_database, _)| signal_database.eq_ignore_ascii_case(database))
    }

    pub(super) fn takes_table(&self, database: &str, table: &str) -> bool {
        !SYSTEM_DATABASES.contains(&database) && self.selection.takes_table(database, table)
    }
}
