//! Validates properties. Every property takes effect, gets a warning, or is refused, so none is silently ignored.

use formats::regex::Regex;

use super::{limits, session_limits};
use crate::error::{Error, Result, did_you_mean};
use crate::record_formats::Format;

pub(crate) const READ_ONLY_TOPICS: &str = "ksql.readonly.topics";
pub(crate) const LOG_VALUES: &str = "ksql.logging.processing.rows.include";
pub(crate) const SKIP_UNDECODABLE: &str = "ksql.query.standard.skip.undecodable";
pub(crate) const STANDARD_LISTENER: &str = "postgres.listener";
pub(crate) const EAGER_OUTER_JOIN: &str = "ksql.query.outer.join.eager";

/// The properties whose value is `true` or `false`.
const FLAGS: [&str; 10] = [
    EAGER_OUTER_JOIN,
    SKIP_UNDECODABLE,
    LOG_VALUES,
    "ksql.logging.processing.stream.auto.create",
    "ksql.logging.processing.topic.auto.create",
    "ksql.persistence.wrap.single.values",
    "ksql.query.pull.limit.clause.enabled",
    "ksql.query.pull.range.scan.enabled",
    "ksql.query.pull.stream.enabled",
    "ksql.query.pull.table.scan.enabled",
];
/// The properties that only the server's configuration can set, and a request cannot.
const SERVER_ONLY: [&str; 17] = [
    limits::SHARED_MEMORY.0,
    STANDARD_LISTENER,
    READ_ONLY_TOPICS,
    session_limits::DENYLIST,
    limits::ROW_MEMORY.0,
    limits::USER_PERSISTENT.0,
    limits::USER_CONCURRENCY.0,
    "ksql.advertised.listener",
    "ksql.postgres.listener",
    "ksql.queries.file",
    limits::CONCURRENCY.0,
    limits::TABLE_REPLICAS.0,
    "ksql.service.id",
    "ksql.connect.url",
    "state.dir",
    "application.server",
    "bootstrap.servers",
];
/// Prefixes of ksqlDB's and Kafka's properties that are accepted without effect.
const INERT: [&str; 14] = [
    "ksql.",
    "cache.max.bytes.buffering",
    "statestore.",
    "topology.optimization",
    "rocksdb.",
    "default.",
    "metric",
    "poll.ms",
    "task.timeout.ms",
    "__emit.",
    "producer.",
    "consumer.",
    "enable.auto.commit",
    "receive.buffer.bytes",
];
/// Prefixes of unsupported properties that restrict access or say where data goes. Ignoring one would be unsafe, so it
/// is refused unless its value switches the feature off.
const GUARDED: [&str; 8] = [
    "authentication.",
    "ksql.authentication.",
    "ksql.security.",
    "ksql.access.validator.",
    "ssl.client.auth",
    "rest.servlet.",
    "ksql.schema.registry.",
    "ksql.timestamp.throw.on.invalid",
];

/// Returns the name of a property without the prefix `ksql.streams.`.
pub(crate) fn bare(name: &str) -> &str {
    name.strip_prefix("ksql.streams.").unwrap_or(name)
}

/// Whether a property is a TLS, SASL or config provider setting of any client.
pub(crate) fn is_security(name: &str) -> bool {
    let starts = std::iter::once(0).chain(name.match_indices('.').map(|(at, _)| at + 1)).take(6);
    starts.into_iter().any(|at| client::Security::is_setting(&name[at..]))
}

/// Whether the value of a property may contain a credential.
pub(crate) fn is_secret(name: &str, value: &str) -> bool {
    is_security(name) || name.contains("password") || (name.ends_with(".url") && value.contains('@'))
}

/// Parses a list of patterns, each of which matches whole topic names.
pub(crate) fn topic_patterns(list: &str) -> Result<Vec<Regex>> {
    let patterns = list.split(',').map(str::trim).filter(|pattern| !pattern.is_empty());
    let compiled = patterns.map(|pattern| Regex::new(&format!("^(?:{pattern})$")));
    compiled
        .collect::<Result<_, _>>()
        .map_err(|error| Error::statement(format!("Invalid {READ_ONLY_TOPICS}: {error}")))
}

/// Whether a property takes effect. Fails for an invalid value, and for a guarded property: an unsupported one that
/// restricts access or says where data goes, and so cannot be ignored safely.
fn is_effective(name: &str, value: &str) -> Result<bool> {
    let is_one_of = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(value.trim()));
    let is_guarded = GUARDED.iter().any(|prefix| name.starts_with(prefix))
        && !is_one_of(&["", "none", "false", "off"])
        || name == "listeners" && value.contains("https:")
        || matches!(name, "ksql.insert.into.values.enabled" | "ksql.pull.queries.enable")
            && is_one_of(&["false"]);

    let is_valid = match bare(name) {
        _ if is_guarded => {
            return Err(Error::statement(format!(
                "The property '{name}' is not supported and cannot be ignored safely: remove it."
            )));
        }
        "auto.offset.reset" => is_one_of(&["earliest", "latest"]),
        "ksql.persistence.default.format.key" | "ksql.persistence.default.format.value" => {
            Format::of(value).is_ok()
        }
        "ksql.output.topic.name.prefix" | "ksql.service.id" | "ksql.connect.url" => true,
        "ksql.queries.file"
        | "ksql.postgres.listener"
        | "ksql.logging.processing.topic.name"
        | "ksql.logging.processing.stream.name" => true,
        STANDARD_LISTENER if crate::standard::IS_AVAILABLE || value.is_empty() => true,
        STANDARD_LISTENER => return Err(Error::statement(format!("{name}: {}", crate::NEEDS_ANALYTICS))),
        READ_ONLY_TOPICS => topic_patterns(value).map(|_| true)?,
        session_limits::DENYLIST => true,
        name if let Some(limited) = name.strip_prefix(session_limits::PREFIX) => {
            if !session_limits::has_maximum(limited) {
                return Err(Error::statement(format!(
                    "Invalid property '{name}': {limited} has no maximum."
                )));
            }
            value.trim().parse::<u64>().is_ok()
        }
        "ksql.advertised.listener" => {
            ["http://", "https://"].iter().any(|scheme| value.trim().starts_with(scheme))
        }
        "ksql.logging.processing.topic.partitions" | "ksql.logging.processing.topic.replication.factor" => {
            value.trim().parse::<i16>().is_ok()
        }
        name if let Some((.., least)) = limits::ALL.iter().find(|(known, ..)| *known == name) => {
            value.trim().parse::<i64>().is_ok_and(|number| number >= *least as i64)
        }
        name if FLAGS.contains(&name) => is_one_of(&["true", "false"]),
        name if name.starts_with("ksql.functions.") && name.ends_with(".limit") => {
            value.trim().parse::<u32>().is_ok()
        }

        // The server names the application of each query itself.
        "application.id" => return Ok(false),
        // The stream processing library knows which of the remaining properties it uses.
        name => {
            let unused = streams::Streams::builder("", "")
                .set(name, value)
                .and_then(|options| options.unused_settings());
            return unused
                .map(|unused| unused.is_empty())
                .map_err(|error| Error::statement(error.to_string()));
        }
    };

    if is_valid {
        Ok(true)
    } else {
        Err(Error::statement(format!("Invalid value {value} for configuration {name}")))
    }
}

/// Checks a property of the server. Returns a warning if it has no effect.
pub(crate) fn server(name: &str, value: &str) -> Result<Option<String>> {
    Ok((!is_effective(name, value)?).then(|| format!("The property '{name}' has no effect.")))
}

/// Checks a property of SET or of a request. Returns a warning if it has no effect. Unlike for the server, an unknown
/// name is an error.
pub(crate) fn session(name: &str, value: &str) -> Result<Option<String>> {
    if bare(name) == LOG_VALUES {
        return Ok(Some(format!("The property '{name}' has no effect.")));
    }

    if SERVER_ONLY.contains(&bare(name))
        || ["ksql.logging.processing.", session_limits::PREFIX]
            .iter()
            .any(|prefix| bare(name).starts_with(prefix))
        || name.ends_with(".bootstrap.servers")
        || is_security(name)
    {
        return Err(Error::statement(format!(
            "The property '{name}' can only be set when the server starts."
        )));
    }

    let warning = server(name, value)?;
    if warning.is_some() && !INERT.iter().any(|prefix| bare(name).starts_with(prefix)) {
        let near =
            did_you_mean(bare(name), ["auto.offset.reset", "commit.interval.ms", "processing.guarantee"]);
        return Err(Error::statement(format!(
            "Not recognizable as ksql, streams, consumer, or producer property: '{name}'.{near}"
        )));
    }
    Ok(warning)
}
