//! The config keys that the worker defines for every connector, in the order in which the REST API lists
//! them.

use crate::config::{ConfigKey, Importance, Type, Validator, Width};

const COMMON: &str = "Common";
const ERRORS: &str = "Error Handling";
const EXACTLY_ONCE: &str = "Exactly Once Support";

/// Keys of both sources and sinks.
pub(crate) const CONNECTOR: &[ConfigKey] = &[
    ConfigKey::new(
        "name",
        Type::String,
        Importance::High,
        "The connector's name, unique in the cluster.",
    )
    .shown(COMMON, 1, Width::Medium, "Connector name"),
    ConfigKey::new(
        "connector.class",
        Type::String,
        Importance::High,
        "The connector class: its full name, or its simple name with or without \"Connector\".",
    )
    .shown(COMMON, 2, Width::Long, "Connector class"),
    ConfigKey::new("connector.plugin.version", Type::String, Importance::Medium, "The connector's version.")
        .null()
        .shown(COMMON, 3, Width::Medium, "Connector version"),
    ConfigKey::new("tasks.max", Type::Int, Importance::High, "Maximum number of tasks.")
        .default("1")
        .validator(Validator::AtLeast(1))
        .shown(COMMON, 4, Width::Short, "Tasks max"),
    ConfigKey::new(
        "tasks.max.enforce",
        Type::Boolean,
        Importance::Low,
        "Whether a connector fails if it generates more than tasks.max tasks.",
    )
    .default("true")
    .shown(COMMON, 5, Width::Short, "Enforce tasks max"),
    ConfigKey::new(
        "key.converter",
        Type::Class,
        Importance::Low,
        "Converter for record keys; defaults to the worker's.",
    )
    .null()
    .shown(COMMON, 6, Width::Short, "Key converter class"),
    ConfigKey::new(
        "key.converter.plugin.version",
        Type::String,
        Importance::Low,
        "The key converter's version.",
    )
    .null()
    .shown(COMMON, 7, Width::Short, "Key converter version"),
    ConfigKey::new(
        "value.converter",
        Type::Class,
        Importance::Low,
        "Converter for record values; defaults to the worker's.",
    )
    .null()
    .shown(COMMON, 8, Width::Short, "Value converter class"),
    ConfigKey::new(
        "value.converter.plugin.version",
        Type::String,
        Importance::Low,
        "The value converter's version.",
    )
    .null()
    .shown(COMMON, 9, Width::Short, "Value converter version"),
    ConfigKey::new(
        "header.converter",
        Type::Class,
        Importance::Low,
        "Converter for record headers; defaults to the worker's.",
    )
    .null()
    .shown(COMMON, 10, Width::Short, "Header converter class"),
    ConfigKey::new(
        "header.converter.plugin.version",
        Type::String,
        Importance::Low,
        "The header converter's version.",
    )
    .null()
    .shown(COMMON, 11, Width::Short, "Header converter version"),
    ConfigKey::new(
        "transforms",
        Type::List,
        Importance::Low,
        "Names of the transforms applied to records, in order.",
    )
    .default("")
    .shown("Transforms", 12, Width::Long, "Transforms"),
    ConfigKey::new(
        "predicates",
        Type::List,
        Importance::Low,
        "Names of the predicates that transforms can use.",
    )
    .default("")
    .shown("Predicates", 13, Width::Long, "Predicates"),
    ConfigKey::new(
        "config.action.reload",
        Type::String,
        Importance::Low,
        "Whether the connector restarts when a secret in its configuration changes.",
    )
    .default("restart")
    .validator(Validator::OneOf(&["none", "restart"]))
    .shown(COMMON, 14, Width::Medium, "Reload Action"),
    ConfigKey::new(
        "errors.retry.timeout",
        Type::Long,
        Importance::Medium,
        "How long a failed operation is retried, in milliseconds; 0 disables retries, and -1 retries forever.",
    )
    .default("0")
    .shown(ERRORS, 1, Width::Medium, "Retry Timeout for Errors"),
    ConfigKey::new(
        "errors.retry.delay.max.ms",
        Type::Long,
        Importance::Medium,
        "Maximum backoff between retries, in milliseconds.",
    )
    .default("60000")
    .shown(ERRORS, 2, Width::Medium, "Maximum Delay Between Retries for Errors"),
    ConfigKey::new(
        "errors.tolerance",
        Type::String,
        Importance::Medium,
        "Handling of a record that cannot be processed: fail the task (none) or skip the record (all).",
    )
    .default("none")
    .validator(Validator::OneOf(&["none", "all"]))
    .shown(ERRORS, 3, Width::Short, "Error Tolerance"),
    ConfigKey::new(
        "errors.log.enable",
        Type::Boolean,
        Importance::Medium,
        "Whether each failed record is logged.",
    )
    .default("false")
    .shown(ERRORS, 4, Width::Short, "Log Errors"),
    ConfigKey::new(
        "errors.log.include.messages",
        Type::Boolean,
        Importance::Medium,
        "Whether the log identifies the failed record: topic, partition, offset and timestamp.",
    )
    .default("false")
    .shown(ERRORS, 5, Width::Short, "Log Error Details"),
];

/// Keys of sources only.
pub(crate) const SOURCE: &[ConfigKey] = &[
    ConfigKey::new(
        "topic.creation.groups",
        Type::List,
        Importance::Low,
        "Names of topic groups that are created with their own settings.",
    )
    .default("")
    .shown("Topic Creation", 1, Width::Long, "Topic Creation Groups"),
    ConfigKey::new(
        "exactly.once.support",
        Type::String,
        Importance::Medium,
        "Whether exactly-once delivery is required, or only used if available.",
    )
    .default("requested")
    .validator(Validator::OneOfAnyCase(&["requested", "required"]))
    .shown(EXACTLY_ONCE, 2, Width::Short, "Exactly once support"),
    ConfigKey::new(
        "transaction.boundary",
        Type::String,
        Importance::Medium,
        "How transaction boundaries are set under exactly-once delivery.",
    )
    .default("poll")
    .validator(Validator::OneOfAnyCase(&["poll", "interval", "connector"]))
    .shown(EXACTLY_ONCE, 3, Width::Short, "Transaction Boundary"),
    ConfigKey::new(
        "transaction.boundary.interval.ms",
        Type::Long,
        Importance::Low,
        "Duration of a transaction when transaction.boundary is interval.",
    )
    .null()
    .validator(Validator::AtLeast(0))
    .shown(EXACTLY_ONCE, 4, Width::Short, "Transaction boundary interval"),
    ConfigKey::new(
        "offsets.storage.topic",
        Type::String,
        Importance::Low,
        "Accepted for existing configurations: offsets are kept in the worker's offset store.",
    )
    .null()
    .validator(Validator::NonEmpty)
    .shown("offsets.topic", 1, Width::Long, "Offsets topic"),
];

/// Keys of sinks only.
pub(crate) const SINK: &[ConfigKey] = &[
    ConfigKey::new("topics", Type::List, Importance::High, "The topics to consume.").default("").shown(
        COMMON,
        4,
        Width::Long,
        "Topics",
    ),
    ConfigKey::new(
        "topics.regex",
        Type::String,
        Importance::High,
        "Consumes all topics whose whole name matches this regular expression.",
    )
    .default("")
    .validator(Validator::Check(check_regex))
    .shown(COMMON, 4, Width::Long, "Topics regex"),
    DEAD_LETTERS,
    DEAD_LETTER_REPLICATION,
    DEAD_LETTER_HEADERS,
];

const DEAD_LETTERS: ConfigKey = ConfigKey::new(
    "errors.deadletterqueue.topic.name",
    Type::String,
    Importance::Medium,
    "The dead letter queue topic for skipped records; none by default.",
)
.default("")
.shown(ERRORS, 6, Width::Medium, "Dead Letter Queue Topic Name");

const DEAD_LETTER_REPLICATION: ConfigKey = ConfigKey::new(
    "errors.deadletterqueue.topic.replication.factor",
    Type::Short,
    Importance::Medium,
    "Replication factor used to create the dead letter queue topic.",
)
.default("3")
.shown(ERRORS, 7, Width::Medium, "Dead Letter Queue Topic Replication Factor");

const DEAD_LETTER_HEADERS: ConfigKey = ConfigKey::new(
    "errors.deadletterqueue.context.headers.enable",
    Type::Boolean,
    Importance::Medium,
    "Whether dead letter records get headers with their origin and the error.",
)
.default("false")
.shown(ERRORS, 8, Width::Medium, "Enable Error Context Headers");

/// Keys that Kafka Connect does not have. The worker reads them, and REST lists them only if they are set.
pub(crate) const OTTLA: &[ConfigKey] = &[
    ConfigKey::new(
        "task.deadline.ms",
        Type::Long,
        Importance::Low,
        "A task that blocks in one connector call for longer than this is abandoned.",
    )
    .default("300000")
    .validator(Validator::AtLeast(1000))
    .shown(ERRORS, 9, Width::Medium, "Task Deadline"),
    ConfigKey::new(
        "task.restart.delay.ms",
        Type::Long,
        Importance::Low,
        "Delay before a failed task restarts, doubled after each further failure; 0 disables automatic restarts. None follows a configuration or data error.",
    )
    .default("5000")
    .validator(Validator::AtLeast(0))
    .shown(ERRORS, 10, Width::Medium, "Task Restart Delay"),
    ConfigKey::new(
        "task.restart.delay.max.ms",
        Type::Long,
        Importance::Low,
        "Maximum delay before a failed task restarts. Unless it is set, it is at least task.restart.delay.ms.",
    )
    .default("30000")
    .validator(Validator::AtLeast(0))
    .shown(ERRORS, 11, Width::Medium, "Maximum Task Restart Delay"),
    ConfigKey::new(
        "task.memory.max.bytes",
        Type::Long,
        Importance::Low,
        "A task fails if its in-flight and buffered records use more memory than this.",
    )
    .default("1073741824")
    .validator(Validator::AtLeast(1))
    .shown(ERRORS, 12, Width::Medium, "Task Memory"),
    ConfigKey::new(
        crate::release::KEY,
        Type::String,
        Importance::Low,
        "The release whose defaults decide the connector's output; by default, the one that created it.",
    )
    .null()
    .validator(Validator::OneOf(&["1.0", "1.1", "1.2"]))
    .shown(COMMON, 15, Width::Short, "Defaults of Release"),
    ConfigKey::new(
        crate::external::IMPLEMENTATION,
        Type::String,
        Importance::Low,
        "Whether a class that is both built in and on plugin.path runs as builtin or as plugin. By default, plugin.replace.builtin decides.",
    )
    .null()
    .validator(Validator::OneOf(&["builtin", "plugin"]))
    .shown(COMMON, 16, Width::Short, "Implementation"),
];

/// The key `strict`. It is not in [`OTTLA`], because an external plugin may have a key of this name with another type.
pub(crate) const STRICT: ConfigKey = ConfigKey::new(
    "strict",
    Type::Boolean,
    Importance::Low,
    "Whether a lossy conversion fails the task, instead of being counted in its status.",
)
.default("false")
.shown(ERRORS, 13, Width::Short, "Strict");

/// The dead letter queue keys for sources, which Kafka Connect has only for sinks.
pub(crate) const SOURCE_DEAD_LETTERS: &[ConfigKey] =
    &[DEAD_LETTERS, DEAD_LETTER_REPLICATION, DEAD_LETTER_HEADERS];

fn check_regex(text: &str) -> Result<(), String> {
    let parsed = regex::Regex::new(text);
    parsed.map(drop).map_err(|error| {
        let why = error.to_string().lines().last().unwrap_or_default().to_owned();
        format!("Invalid regex: {why}")
    })
}
