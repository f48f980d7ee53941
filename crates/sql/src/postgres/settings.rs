//! The parameters of a PostgreSQL session. This module does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Failure, INVALID_PARAMETER, Result, SERVER_VERSION};
use crate::standard::TimeZone;

/// The parameters that cannot change, and that are reported to a client when it connects.
pub(super) const FIXED: [(&str, &str); 7] = [
    ("server_version", SERVER_VERSION),
    ("server_encoding", "UTF8"),
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO, MDY"),
    ("IntervalStyle", "postgres"),
    ("integer_datetimes", "on"),
    ("standard_conforming_strings", "on"),
];

/// Further parameters with a constant value, which are not reported when a client connects.
const IMPLIED: [(&str, &str); 8] = [
    ("jit", "off"),
    ("default_transaction_isolation", "read committed"),
    ("max_index_keys", "32"),
    ("transaction_isolation", "read committed"),
    ("transaction_read_only", "on"),
    ("search_path", "public"),
    ("server_version_num", "150000"),
    ("max_identifier_length", "63"),
];

pub(super) const TIME_ZONE: &str = "TimeZone";
pub(super) const ISOLATION: &str = "transaction_isolation";
pub(super) const DEFAULT_ISOLATION: &str = "default_transaction_isolation";
pub(super) const READ_ONLY: &str = "transaction_read_only";
pub(super) const DEFAULT_READ_ONLY: &str = "default_transaction_read_only";
const REPEATABLE_READ: &str = "repeatable read";
const DEFAULTS: [(&str, &str); 2] = [("statement_timeout", "0"), ("application_name", "")];

#[derive(Clone, Default)]
pub(crate) struct Settings {
    /// The values that the client has set, by name.
    given: BTreeMap<String, String>,
    pub(super) statement_timeout: Option<Duration>,
    pub(super) time_zone: TimeZone,
    /// The zone that RESET returns to. It is `None` in ksqlDB's dialect, which has only UTC.
    pub(super) default_time_zone: Option<TimeZone>,
    /// Whether the client has connected with `default_transaction_read_only`, which RESET returns to.
    pub(super) starts_read_only: bool,
}

fn constant(name: &str) -> Option<&'static str> {
    FIXED.iter().chain(&IMPLIED).find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
}

/// Whether a parameter chooses the user.
pub(super) fn is_role(name: &str) -> bool {
    ["role", "session_authorization", "session-authorization"]
        .iter()
        .any(|known| known.eq_ignore_ascii_case(name))
}

/// The settings in the startup parameter `options`: `-c name=value` or `--name=value`.
pub(super) fn options(text: &str) -> Vec<(String, String)> {
    // A startup parameter contains no NUL, so NUL can stand for an escaped space.
    let text = text.replace("\\ ", "\0");
    let words = text
        .split_whitespace()
        .map(|word| word.strip_prefix("-c").or(word.strip_prefix("--")).unwrap_or(word));
    words
        .filter_map(|word| word.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.replace('\0', " ")))
        .collect()
}

impl Settings {
    /// Sets `transaction_isolation` or its default. SERIALIZABLE is REPEATABLE READ.
    pub(super) fn set_isolation(&mut self, name: &str, level: &str) {
        let is_repeatable = ["repeatable read", "serializable"].contains(&&*level.to_lowercase());
        self.given.insert(
            name.to_owned(),
            if is_repeatable { REPEATABLE_READ } else { "read committed" }.to_owned(),
        );
    }

    /// Gives the next transaction the default level.
    pub(super) fn reset_isolation(&mut self) {
        let default = self.given.get(DEFAULT_ISOLATION).cloned().unwrap_or_default();
        self.set_isolation(ISOLATION, &default);
    }

    /// Gives the next transaction the default modes.
    pub(super) fn reset_modes(&mut self) {
        self.reset_isolation();
        self.given.remove(READ_ONLY);
    }

    /// Whether the session uses standard SQL. The port of ksqlDB's dialect never writes.
    fn can_write(&self) -> bool {
        self.default_time_zone.is_some()
    }

    /// Returns `transaction_read_only` or its default, on a port that can write.
    fn read_only_mode(&self, name: &str) -> Option<&str> {
        if !self.can_write() || ![READ_ONLY, DEFAULT_READ_ONLY].contains(&name) {
            return None;
        }
        let given = self.given.get(name).or(self.given.get(DEFAULT_READ_ONLY));
        Some(given.map_or(if self.starts_read_only { "on" } else { "off" }, String::as_str))
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.read_only_mode(READ_ONLY) != Some("off")
    }

    pub(super) fn is_repeatable(&self) -> bool {
        self.given.get(ISOLATION).is_some_and(|level| level == REPEATABLE_READ)
    }

    pub(super) fn role(&self) -> Option<&str> {
        self.given.get("role").map(String::as_str)
    }

    /// Sets or resets the time zone. An unknown name only returns a warning, because drivers send their machine's zone
    /// unasked.
    fn set_time_zone(&mut self, name: Option<&str>) -> Option<String> {
        let Some(name) = name.filter(|name| !["default", "local"].contains(&&*name.to_lowercase())) else {
            self.time_zone = self.default_time_zone.clone().unwrap_or_default();
            return None;
        };
        if self.default_time_zone.is_none() {
            return (!["utc", "etc/utc"].contains(&&*name.to_lowercase()))
                .then(|| format!("{TIME_ZONE} is always UTC."));
        }
        let Some(zone) = TimeZone::parse(name) else {
            return Some(format!(
                "The time zone \"{name}\" is unknown, so {TIME_ZONE} stays {}.",
                self.time_zone.name()
            ));
        };
        self.time_zone = zone;
        None
    }

    /// Sets a parameter, or resets it if there is no value. The name `all` resets every parameter. Returns a warning
    /// if the setting has no effect.
    pub(super) fn set(&mut self, name: &str, value: Option<String>) -> Result<Option<String>> {
        if name.eq_ignore_ascii_case(TIME_ZONE) {
            return Ok(self.set_time_zone(value.as_deref()));
        }

        let Some(value) = value.filter(|value| !value.eq_ignore_ascii_case("default")) else {
            if name == "all" {
                self.set_time_zone(None);
            }
            self.given.retain(|known, _| name != "all" && known != name);
            if !self.given.contains_key("statement_timeout") {
                self.statement_timeout = None;
            }
            return Ok(None);
        };

        match name {
            "statement_timeout" => {
                self.statement_timeout = Some(duration(name, &value)?).filter(|timeout| !timeout.is_zero())
            }
            // In standard SQL, which is the only dialect that can write, any value but a clear no makes the session
            // read-only.
            READ_ONLY | DEFAULT_READ_ONLY if self.can_write() => {
                let may_write = ["off", "false", "no", "0", "f", "n"].contains(&&*value.to_lowercase());
                self.given.insert(name.to_owned(), if may_write { "off" } else { "on" }.to_owned());
                return Ok(None);
            }
            // `Connection::set_role` has checked the role.
            "role" => {}
            // `extra_float_digits` needs no action, because doubles are always sent with all their digits.
            "application_name" | "extra_float_digits" => {}

            _ => {
                // Any other parameter either has a fixed value or is ignored. Setting the fixed value gives no
                // warning.
                let simple = |text: &str| text.to_lowercase().replace(['-', '\''], "");
                return Ok(match constant(name) {
                    Some(fixed) if simple(fixed).starts_with(&simple(&value)) => None,
                    Some(fixed) => Some(format!("{name} is always {fixed}.")),
                    None => Some(format!("{name} has no effect.")),
                });
            }
        }
        self.given.insert(name.to_owned(), value);
        Ok(None)
    }

    pub(crate) fn all(&self) -> BTreeMap<String, String> {
        let mode = |name: &str| Some((name.to_owned(), self.read_only_mode(name)?.to_owned()));
        let constants = FIXED.iter().chain(&IMPLIED).chain(&DEFAULTS);
        constants
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .chain([(TIME_ZONE.to_owned(), self.time_zone.name().to_owned())])
            .chain([READ_ONLY, DEFAULT_READ_ONLY].into_iter().filter_map(mode))
            .chain(self.given.clone())
            .collect()
    }

    pub(super) fn get(&self, name: &str) -> Result<&str> {
        if name.eq_ignore_ascii_case(TIME_ZONE) {
            return Ok(self.time_zone.name());
        }
        let default = || DEFAULTS.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
        let given = self.given.get(name).map(String::as_str);
        let found = given.or(self.read_only_mode(name)).or(constant(name)).or_else(default);
        found.ok_or_else(|| Failure::new("42704", format!("unrecognized configuration parameter \"{name}\"")))
    }
}

/// Parses a duration as PostgreSQL writes it: a number of milliseconds, or a number with a unit. `name` is the
/// parameter's, for the error.
pub(super) fn duration(name: &str, text: &str) -> Result<Duration> {
    let (number, unit) =
        text.split_at(text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len()));
    let factor = [("", 1), ("ms", 1), ("s", 1000), ("min", 60_000), ("h", 3_600_000)]
        .into_iter()
        .find(|(name, _)| *name == unit.trim());
    let millis =
        number.parse::<u32>().ok().zip(factor).map(|(number, (_, factor))| u64::from(number) * factor);
    millis.map(Duration::from_millis).ok_or_else(|| {
        Failure::new(INVALID_PARAMETER, format!("invalid value for parameter \"{name}\": \"{text}\""))
    })
}
