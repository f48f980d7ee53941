//! The settings of a mirror, with the names of KIP-1279.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use regex_lite::Regex;

/// The setting that ties a mirror to one source cluster. The source's first response sets the value.
pub const SOURCE_CLUSTER_ID: &str = "source.cluster.id";

/// The default of `topic.properties.exclude`.
const EXCLUDED_CONFIGS: &str = "(leader|follower).replication.throttled.replicas,message.timestamp.*.max.ms,\
                                min.insync.replicas,unclean.leader.election.enable";

/// The prefixes of topic configs that belong to one cluster, and so are never copied.
const NEVER_COPIED: [&str; 3] = ["remote.log.", "mirror.", "ottla."];

/// The parsed settings of a mirror. This type has no `Debug`, because `login` holds secrets.
#[non_exhaustive]
pub struct Settings {
    pub bootstrap_servers: Vec<String>,
    /// `security.protocol`, `ssl.*` and `sasl.*`.
    pub login: BTreeMap<String, String>,
    pub topics: Filter,
    pub groups: Filter,
    pub acls: Filter,
    /// The ACLs that are copied unchanged, instead of being narrowed to the mirrored topics and groups.
    pub wide_acls: Patterns,
    excluded_configs: Patterns,
    pub start_at: StartAt,
    /// The replication factor of the copies; -1 uses that of the source's topic.
    pub replication_factor: i16,
    pub partition_max_bytes: i32,
    pub response_max_bytes: i32,
    pub fetch_wait_max_ms: i32,
    pub groups_interval_ms: i64,
    pub promote_idle_ms: i64,
}

/// Where the copies of the first topics begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartAt {
    Earliest,
    Latest,
    Timestamp(i64),
}

/// An invalid setting. The message never quotes a value of the login settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name:.100}: {reason}")]
pub struct SettingsError {
    name: String,
    reason: String,
}

fn invalid(name: &str, reason: impl ToString) -> SettingsError {
    SettingsError { name: name.to_owned(), reason: reason.to_string() }
}

/// A list of names and regular expressions, separated by commas. An entry that is a valid topic name matches only
/// itself.
#[derive(Clone, Debug, Default)]
pub struct Patterns {
    names: std::collections::BTreeSet<String>,
    expressions: Vec<(String, Regex)>,
}

impl Patterns {
    /// Returns the entries of a list. A comma within braces or brackets belongs to its expression.
    pub fn entries(list: &str) -> impl Iterator<Item = &str> {
        let mut depth = 0;
        let is_separator = move |letter| {
            depth += i32::from(matches!(letter, '{' | '[')) - i32::from(matches!(letter, '}' | ']'));
            letter == ',' && depth <= 0
        };
        list.split(is_separator).map(str::trim).filter(|entry| !entry.is_empty())
    }

    /// Parses the value `list` of the setting `name`.
    ///
    /// # Errors
    /// An invalid regular expression in the value of the setting `name`.
    pub fn parse(name: &str, list: &str) -> Result<Self, SettingsError> {
        let mut patterns = Self::default();
        for entry in Self::entries(list) {
            if entry.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
                patterns.names.insert(entry.to_owned());
            } else if entry.contains(['"', '\'', ';', '#', ' ', '\t']) {
                // A list with quotes, comments or other separators would match nothing, and so would exclude nothing.
                let advice = r"separate entries with commas, without quotes or comments; write such a character as in \x20";
                return Err(invalid(name, format!("{entry:.100}: {advice}")));
            } else {
                let expression = Regex::new(&format!("(?s)^(?:{entry})$"))
                    .map_err(|error| invalid(name, format!("{entry:.100}: {error}")))?;
                patterns.expressions.push((entry.to_owned(), expression));
            }
        }
        Ok(patterns)
    }

    /// Returns whether any entry matches the whole of `name`.
    pub fn matches(&self, name: &str) -> bool {
        self.names.contains(name) || self.expressions.iter().any(|(_, expression)| expression.is_match(name))
    }

    /// Returns the entries that match none of `names`, except the default `.*`.
    pub fn unmatched(&self, names: &std::collections::BTreeSet<&str>) -> Vec<&String> {
        let expressions = self
            .expressions
            .iter()
            .filter(|(text, expression)| text != ".*" && !names.iter().any(|name| expression.is_match(name)));
        self.names
            .iter()
            .filter(|name| !names.contains(name.as_str()))
            .chain(expressions.map(|(text, _)| text))
            .collect()
    }

    /// Returns the entries that are plain names.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.names.iter()
    }
}

/// Patterns to include, and patterns to exclude. An exclusion overrides an inclusion.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Filter {
    pub include: Patterns,
    pub exclude: Patterns,
}

impl Filter {
    /// Returns whether an item with these names is selected: some name is included, and no name is excluded.
    pub fn selects(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.include.matches(name))
            && !names.iter().any(|name| self.exclude.matches(name))
    }
}

/// The settings that have not been read yet. Any that remain at the end are unknown.
struct Remaining(BTreeMap<String, String>);

impl Remaining {
    fn patterns(&mut self, name: &str, default: &str) -> Result<Patterns, SettingsError> {
        Patterns::parse(name, self.0.remove(name).as_deref().unwrap_or(default))
    }

    fn filter(&mut self, kind: &str, exclude: &str) -> Result<Filter, SettingsError> {
        let include = self.patterns(&format!("{kind}.include"), ".*")?;
        Ok(Filter { include, exclude: self.patterns(&format!("{kind}.exclude"), exclude)? })
    }

    fn number(&mut self, name: &str, default: i32, range: RangeInclusive<i32>) -> Result<i32, SettingsError> {
        let Some(text) = self.0.remove(name) else { return Ok(default) };
        let number = text.trim().parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| {
            invalid(name, format!("expected a number from {} to {}", range.start(), range.end()))
        })
    }
}

impl Settings {
    /// Returns whether the copies get this topic config from the source.
    pub fn copies_config(&self, name: &str) -> bool {
        !NEVER_COPIED.iter().any(|prefix| name.starts_with(prefix)) && !self.excluded_configs.matches(name)
    }

    /// Parses all settings of a mirror.
    ///
    /// # Errors
    /// A setting is missing, unknown or invalid. The login is checked only when a broker connects.
    pub fn parse(all: &BTreeMap<String, String>) -> Result<Self, SettingsError> {
        let is_login =
            |name: &str| ["security.", "ssl.", "sasl."].iter().any(|prefix| name.starts_with(prefix));
        let (login, rest) = all.clone().into_iter().partition(|(name, _)| is_login(name));
        let mut rest = Remaining(rest);

        // The source cluster's ID is a valid setting, but has no field here.
        rest.0.remove(SOURCE_CLUSTER_ID);

        let servers = rest.0.remove("bootstrap.servers").unwrap_or_default();
        let address = |server: &str| {
            let address = server.trim().rsplit("://").next()?;
            address.rsplit_once(':')?.1.parse::<u16>().ok().map(|_| address.to_owned())
        };
        let servers: Option<_> = servers.split(',').map(address).collect();

        // The text after a name is a default: for `filter`, that of the `.exclude` patterns. `number` takes a default
        // and the allowed range. A replication factor of -1 means that of the source's topic.
        let settings = Self {
            bootstrap_servers: servers
                .ok_or_else(|| invalid("bootstrap.servers", "expected the source as HOST:PORT,…"))?,
            login,
            topics: rest.filter("topics", "__.*")?,
            groups: rest.filter("groups", "")?,
            acls: rest.filter("acls", "")?,
            wide_acls: rest.patterns("acls.wide.include", "")?,
            excluded_configs: rest.patterns("topic.properties.exclude", EXCLUDED_CONFIGS)?,
            start_at: match rest.0.remove("start.at").as_deref().map(str::trim) {
                None | Some("earliest") => StartAt::Earliest,
                Some("latest") => StartAt::Latest,
                Some(text) => match text.parse() {
                    Ok(ms @ 0..) => StartAt::Timestamp(ms),
                    _ => return Err(invalid("start.at", "expected earliest, latest or a timestamp in ms")),
                },
            },
            replication_factor: rest.number("replication.factor", -1, 1..=i16::MAX.into())? as i16,
            partition_max_bytes: rest.number("fetch.max.bytes", 1 << 20, 1..=64 << 20)?,
            response_max_bytes: rest.number("fetch.response.max.bytes", 10 << 20, 1..=64 << 20)?,
            fetch_wait_max_ms: rest.number("fetch.wait.max.ms", 1000, 1..=5000)?,
            groups_interval_ms: rest.number("groups.sync.interval.ms", 1000, 100..=3_600_000)?.into(),
            promote_idle_ms: rest.number("promote.idle.ms", 5000, 100..=3_600_000)?.into(),
        };

        // Reading a setting removes it, so any that remains is unknown.
        match rest.0.into_keys().next() {
            Some(name) => Err(invalid(&name, "not a setting of a mirror")),
            None => Ok(settings),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_literal_and_expressions_match_whole_names() {
        let patterns = Patterns::parse("topics", "orders.v1, log-[0-9]{1,2},").unwrap();
        let names = ["orders.v1", "orders-v1", "log-12", "log-123", "a-log-1", ""];
        assert_eq!(
            Vec::from_iter(names.into_iter().filter(|name| patterns.matches(name))),
            ["orders.v1", "log-12"]
        );
    }

    #[test]
    fn invalid_settings_are_named() {
        for (name, value) in [
            ("bootstrap.servers", "a"),
            ("topic.include", "a"),
            ("groups.exclude", "("),
            ("start.at", "-1"),
            ("fetch.max.bytes", "0"),
        ] {
            let all = [("bootstrap.servers", "a:1"), (name, value)]
                .map(|(name, value)| (name.to_owned(), value.to_owned()));
            assert_eq!(Settings::parse(&all.into()).err().unwrap().name, name);
        }
    }
}
