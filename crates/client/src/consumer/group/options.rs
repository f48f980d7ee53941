//! Consumer group configuration. Names and defaults follow Kafka's, except for `group.protocol`.

use std::time::Duration;

use super::assignor::Assignor;
use crate::error::{Error, Result};
use crate::options::{invalid, parse, parse_ms};

/// The rebalance protocol (`group.protocol`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum GroupProtocol {
    /// Uses [`GroupProtocol::Consumer`] if the brokers support it and no classic-only option is set, and
    /// otherwise [`GroupProtocol::Classic`]. Kafka's Java client has no such value.
    #[default]
    Auto,
    /// JoinGroup and SyncGroup: the group leader computes the assignment.
    Classic,
    /// ConsumerGroupHeartbeat (KIP-848): the coordinator computes the assignment.
    Consumer,
}

/// The group settings within [`crate::ConsumerOptions`].
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// The group ID (`group.id`). Required to subscribe and to commit offsets.
    pub group_id: Option<String>,
    /// Makes the member static, so that it can restart without a rebalance (`group.instance.id`).
    pub group_instance_id: Option<String>,
    /// The rebalance protocol (`group.protocol`).
    pub protocol: GroupProtocol,
    /// The server-side assignor; defaults to the coordinator's first (`group.remote.assignor`, consumer
    /// protocol only).
    pub remote_assignor: Option<String>,
    /// Client-side assignors in order of preference; defaults to range and cooperative-sticky
    /// (`partition.assignment.strategy`, classic protocol only).
    pub assignors: Option<Vec<Assignor>>,
    /// Time without a heartbeat after which the member is removed; defaults to 45 s (`session.timeout.ms`,
    /// classic protocol only).
    pub session_timeout: Option<Duration>,
    /// Time between heartbeats; defaults to 3 s (`heartbeat.interval.ms`, classic protocol only).
    pub heartbeat_interval: Option<Duration>,
    /// Maximum time between polls before the member loses its partitions (`max.poll.interval.ms`).
    pub max_poll_interval: Duration,
    /// Whether `poll` commits the offsets of records that earlier polls returned (`enable.auto.commit`).
    pub enable_auto_commit: bool,
    /// Time between auto-commits (`auto.commit.interval.ms`).
    pub auto_commit_interval: Duration,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            group_id: None,
            group_instance_id: None,
            protocol: GroupProtocol::Auto,
            remote_assignor: None,
            assignors: None,
            session_timeout: None,
            heartbeat_interval: None,
            max_poll_interval: Duration::from_secs(300),
            enable_auto_commit: true,
            auto_commit_interval: Duration::from_secs(5),
        }
    }
}

impl GroupOptions {
    /// Sets an option by its Kafka name. Returns false if it is not a group option.
    ///
    /// # Errors
    /// If the value cannot be parsed.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        match name {
            "group.id" => self.group_id = Some(value.to_owned()),
            "group.instance.id" => self.group_instance_id = Some(value.to_owned()),
            "group.protocol" => {
                self.protocol = match value.to_ascii_lowercase().as_str() {
                    "auto" => GroupProtocol::Auto,
                    "classic" => GroupProtocol::Classic,
                    "consumer" => GroupProtocol::Consumer,
                    _ => return Err(invalid(name, value)),
                }
            }
            "group.remote.assignor" => self.remote_assignor = Some(value.to_owned()),
            "partition.assignment.strategy" => self.assignors = Some(Assignor::parse_list(value)?),
            "session.timeout.ms" => self.session_timeout = Some(parse_ms(name, value)?),
            "heartbeat.interval.ms" => self.heartbeat_interval = Some(parse_ms(name, value)?),
            "max.poll.interval.ms" => self.max_poll_interval = parse_ms(name, value)?,
            "enable.auto.commit" => self.enable_auto_commit = parse(name, value)?,
            "auto.commit.interval.ms" => self.auto_commit_interval = parse_ms(name, value)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Returns the name of the first classic-only option that is set.
    pub(super) fn classic_only(&self) -> Option<&'static str> {
        let set = [
            (self.assignors.is_some(), "partition.assignment.strategy"),
            (self.session_timeout.is_some(), "session.timeout.ms"),
            (self.heartbeat_interval.is_some(), "heartbeat.interval.ms"),
        ];
        set.into_iter().find(|(set, _)| *set).map(|(_, name)| name)
    }

    /// Checks that the options are consistent.
    ///
    /// # Errors
    /// [`Error::Invalid`], naming the offending option.
    pub(crate) fn validate(&self) -> Result<()> {
        let fail = |text: String| Err(Error::Invalid(text));
        if self.group_id.as_ref().is_some_and(|id| id.trim().is_empty()) {
            return fail("The configured group.id should not be an empty string or whitespace.".to_owned());
        }
        if self.group_instance_id.as_ref().is_some_and(String::is_empty) {
            return Err(invalid("group.instance.id", ""));
        }
        if self.assignors.as_ref().is_some_and(Vec::is_empty) {
            return Err(invalid("partition.assignment.strategy", ""));
        }

        match (self.protocol, self.classic_only(), &self.remote_assignor) {
            (GroupProtocol::Consumer, Some(name), _) => {
                return fail(format!("{name} cannot be set when group.protocol=CONSUMER"));
            }
            (GroupProtocol::Classic, _, Some(_)) => {
                return fail("group.remote.assignor cannot be set when group.protocol=CLASSIC".to_owned());
            }
            _ => {}
        }

        if self.session_timeout() <= self.heartbeat_interval() {
            return fail("session.timeout.ms must be greater than heartbeat.interval.ms".to_owned());
        }
        Ok(())
    }

    pub(super) fn assignors(&self) -> &[Assignor] {
        self.assignors.as_deref().unwrap_or(&[Assignor::Range, Assignor::CooperativeSticky])
    }

    pub(super) fn session_timeout(&self) -> Duration {
        self.session_timeout.unwrap_or(Duration::from_secs(45))
    }

    pub(super) fn heartbeat_interval(&self) -> Duration {
        self.heartbeat_interval.unwrap_or(Duration::from_secs(3))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_must_fit_the_protocol() {
        let check = |settings: &[(&str, &str)], expect: &str| {
            let mut options = GroupOptions::default();
            let set = settings.iter().try_for_each(|(name, value)| options.set(name, value).map(drop));
            let result = set.and_then(|()| options.validate());
            assert_eq!(result.err().map_or(String::new(), |error| error.to_string()), expect, "{settings:?}");
        };
        check(&[("group.id", "g"), ("partition.assignment.strategy", "sticky")], "");
        check(
            &[(
                "partition.assignment.strategy",
                "org.apache.kafka.clients.consumer.RoundRobinAssignor, range",
            )],
            "",
        );
        check(
            &[("partition.assignment.strategy", "com.example.Mine")],
            "partition.assignment.strategy=com.example.Mine is not supported.",
        );
        check(
            &[("group.protocol", "CONSUMER"), ("session.timeout.ms", "9000")],
            "session.timeout.ms cannot be set when group.protocol=CONSUMER",
        );
        check(&[("group.protocol", "new")], "Invalid value new for configuration group.protocol");
        check(&[("group.id", " ")], "The configured group.id should not be an empty string or whitespace.");
        check(
            &[("heartbeat.interval.ms", "45000")],
            "session.timeout.ms must be greater than heartbeat.interval.ms",
        );
    }
}
