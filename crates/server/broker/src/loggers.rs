//! The loggers of this process and their levels, for the BROKER_LOGGER config resource (KIP-412).
//!
//! Each component (crate) has a logger, and Kafka's logger names are aliases for the component that does the
//! same work. A logger without its own level inherits from its parent: `kafka.server.KafkaApis` from `kafka`,
//! and that from `root`. This module only stores the levels; the runtime applies them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use base::sync::{Mutex, MutexGuard};

use crate::request_log::REQUEST_LOGGER;

/// The BROKER_LOGGER resource type, which is never stored in the metadata.
pub(crate) const BROKER_LOGGER: i8 = 8;

/// The root logger, from which all others inherit.
pub const ROOT: &str = "root";

/// The component name that stands for all components.
const ALL: &str = "";

/// Each component, which is also a logger name, with the Kafka loggers that map to it.
const COMPONENTS: [(&str, &[&str]); 11] = [
    (ALL, &["kafka", "org.apache.kafka"]),
    (
        "broker",
        &[
            "kafka.authorizer.logger",
            "kafka.cluster.Partition",
            "kafka.cluster.Replica",
            "kafka.coordinator.transaction.TransactionMarkerChannelManager",
            "kafka.log.LogManager",
            "kafka.server.BrokerServer",
            "kafka.server.ConfigAdminManager",
            "kafka.server.KafkaApis",
            "kafka.server.KafkaRequestHandler",
            "kafka.server.ReplicaManager",
            "kafka.server.metadata.BrokerMetadataPublisher",
            "kafka.server.metadata.DynamicConfigPublisher",
            "org.apache.kafka.coordinator.common.runtime.CoordinatorRuntime",
            "org.apache.kafka.coordinator.transaction.RPCProducerIdManager",
            "org.apache.kafka.server.AssignmentsManager",
            "org.apache.kafka.server.BrokerLifecycleManager",
            "org.apache.kafka.server.transaction.AddPartitionsToTxnManager",
            "state.change.logger",
        ],
    ),
    (
        "groups",
        &[
            "org.apache.kafka.coordinator.group.GroupCoordinatorService",
            "org.apache.kafka.coordinator.group.GroupMetadataManager",
        ],
    ),
    (
        "metadata",
        &[
            "kafka.server.ControllerApis",
            "kafka.server.ControllerServer",
            "org.apache.kafka.controller",
            "org.apache.kafka.controller.QuorumController",
            "org.apache.kafka.controller.ReplicationControlManager",
            "org.apache.kafka.image.loader.MetadataLoader",
        ],
    ),
    (
        "net",
        &[
            "kafka.network.ConnectionQuotas",
            "kafka.network.DataPlaneAcceptor",
            "kafka.network.Processor",
            "kafka.network.RequestChannel$",
            "kafka.network.SocketServer",
            "org.apache.kafka.common.network.Selector",
        ],
    ),
    ("node", &["kafka.server.SharedServer"]),
    ("ottla", &["kafka.server.KafkaRaftServer"]),
    ("quorum", &["org.apache.kafka.raft.KafkaRaftClient", "org.apache.kafka.raft.QuorumState"]),
    ("replication", &["org.apache.kafka.server.FetchSessionCacheShard"]),
    (
        "storage",
        &[
            "kafka.log.LogCleaner",
            "org.apache.kafka.storage.internals.log.Cleaner",
            "org.apache.kafka.storage.internals.log.LocalLog",
            "org.apache.kafka.storage.internals.log.LogCleaner",
            "org.apache.kafka.storage.internals.log.LogCleaner$CleanerThread",
            "org.apache.kafka.storage.internals.log.LogLoader",
            "org.apache.kafka.storage.internals.log.LogSegment",
        ],
    ),
    (
        "transactions",
        &[
            "kafka.coordinator.transaction.TransactionCoordinator",
            "kafka.coordinator.transaction.TransactionStateManager",
        ],
    ),
];

/// The other loggers of a running Apache Kafka 4.3 node. Each line has a component and a logger's name.
const OTHER_LOGGERS: &str = include_str!("loggers.txt");

/// Every logger except [`ROOT`], with its component.
static LOGGERS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let of_component = |(component, names): (&'static str, &'static [&str])| {
        let own = Some(component).filter(|component| *component != ALL);
        names.iter().copied().chain(own).map(move |name| (name, component))
    };
    let others = OTHER_LOGGERS
        .lines()
        .filter_map(|line| line.split_once(' '))
        .map(|(component, name)| (name, component));
    COMPONENTS
        .into_iter()
        .flat_map(of_component)
        .chain(others)
        .chain([(REQUEST_LOGGER, REQUEST_LOGGER)])
        .collect()
});

/// Kafka's levels, least verbose first. FATAL behaves like ERROR.
const LEVELS: [&str; 6] = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// A listener for level changes. The listener gets `root` and every component with an explicit level.
type OnChange = Box<dyn Fn(&BTreeMap<&'static str, &'static str>) + Send + Sync>;

/// The levels of the loggers.
pub struct Loggers {
    state: Mutex<LoggerState>,
}

struct LoggerState {
    /// The explicitly set levels, always including `root`.
    levels: BTreeMap<&'static str, &'static str>,
    on_change: Option<OnChange>,
}

/// A validated change of one logger's level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelChange<'a> {
    logger: &'a str,
    level: Option<&'static str>,
}

impl<'a> LevelChange<'a> {
    /// Returns the change that sets a logger's level, or `None` if the level is unknown.
    pub fn set(logger: &'a str, level: &str) -> Option<Self> {
        let level = LEVELS.into_iter().find(|known| *known == level)?;
        Some(Self { logger, level: Some(level) })
    }

    /// Returns the change that makes a logger inherit its level again.
    pub fn unset(logger: &'a str) -> Self {
        Self { logger, level: None }
    }
}

impl Default for Loggers {
    fn default() -> Self {
        let state = LoggerState { levels: BTreeMap::from([(ROOT, "INFO")]), on_change: None };
        Self { state: Mutex::new(state) }
    }
}

impl Loggers {
    /// Returns whether the logger exists.
    pub fn has(&self, name: &str) -> bool {
        known(name).is_some()
    }

    /// Returns every logger with its effective level, sorted by name.
    pub fn levels(&self) -> Vec<(&'static str, &'static str)> {
        let state = self.state();
        let names = LOGGERS.keys().copied().chain([ROOT]);
        let mut levels: Vec<_> = names.map(|name| (name, state.level(name))).collect();
        levels.sort_unstable();
        levels
    }

    /// Sets the listener for level changes.
    pub fn on_change(&self, listener: OnChange) {
        self.state().on_change = Some(listener);
    }

    /// Applies the changes and notifies the listener.
    pub fn apply<'a>(&self, changes: impl IntoIterator<Item = LevelChange<'a>>) {
        let mut state = self.state();
        for LevelChange { logger, level } in changes {
            let Some(logger) = known(logger) else { continue };
            match level {
                Some(level) => drop(state.levels.insert(logger, level)),
                None if logger == ROOT => {}
                None => drop(state.levels.remove(logger)),
            }
        }

        if let Some(listener) = &state.on_change {
            listener(&state.component_levels());
        }
    }

    fn state(&self) -> MutexGuard<'_, LoggerState> {
        self.state.lock()
    }
}

impl LoggerState {
    fn level(&self, name: &str) -> &'static str {
        let ancestors = std::iter::successors(Some(name), |name| Some(name.rsplit_once('.')?.0));
        let own = ancestors.into_iter().find_map(|name| self.levels.get(name));
        own.copied().unwrap_or(self.levels[ROOT])
    }

    /// Returns each component's level: that of its own logger, or else the most verbose one set on its Kafka
    /// aliases.
    fn component_levels(&self) -> BTreeMap<&'static str, &'static str> {
        let mut components = BTreeMap::from([(ROOT, self.levels[ROOT])]);
        for (component, _) in COMPONENTS.into_iter().filter(|(component, _)| *component != ALL) {
            let is_alias = |name: &&str| LOGGERS.get(*name).is_some_and(|of| *of == component || *of == ALL);
            let given = self.levels.iter().filter(|(name, _)| is_alias(name)).map(|(_, level)| *level);
            let most_verbose = given.max_by_key(|level| LEVELS.iter().position(|known| known == level));
            if let Some(level) = self.levels.get(component).copied().or(most_verbose) {
                components.insert(component, level);
            }
        }

        let of_requests = self.level(REQUEST_LOGGER);
        components.extend((of_requests != self.levels[ROOT]).then_some((REQUEST_LOGGER, of_requests)));
        components
    }
}

/// Returns the `'static` name of a known logger.
fn known(name: &str) -> Option<&'static str> {
    let in_table = LOGGERS.get_key_value(name).map(|(name, _)| *name);
    in_table.or((name == ROOT).then_some(ROOT))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// Applies these changes. Returns what the listener last received, and the effective levels.
    fn changed(changes: &[(&str, Option<&str>)]) -> (String, BTreeMap<&'static str, &'static str>) {
        let loggers = Loggers::default();
        let notified = Arc::new(Mutex::new(String::new()));
        let slot = notified.clone();
        loggers.on_change(Box::new(move |levels| {
            let levels: Vec<_> =
                levels.iter().map(|(component, level)| format!("{component}={level}")).collect();
            *slot.lock() = levels.join(" ");
        }));
        for (name, level) in changes {
            assert!(loggers.has(name), "{name}");
            let change = level.map_or(Some(LevelChange::unset(name)), |level| LevelChange::set(name, level));
            loggers.apply(change);
        }
        let notified = notified.lock().clone();
        (notified, loggers.levels().into_iter().collect())
    }

    #[test]
    fn logger_without_a_level_inherits_from_its_parent() {
        let (notified, levels) = changed(&[("storage", Some("DEBUG")), (ROOT, Some("WARN"))]);
        assert_eq!(notified, "root=WARN storage=DEBUG");
        assert_eq!((levels["storage"], levels["broker"], levels["kafka"]), ("DEBUG", "WARN", "WARN"));
        let (notified, levels) =
            changed(&[(ROOT, Some("WARN")), ("storage", Some("DEBUG")), ("storage", None), (ROOT, None)]);
        assert_eq!((notified.as_str(), levels["storage"]), ("root=WARN", "WARN"));
        let (_, levels) = changed(&[("kafka", Some("DEBUG"))]);
        assert_eq!((levels["kafka.server.KafkaApis"], levels["state.change.logger"]), ("DEBUG", "INFO"));
    }

    #[test]
    fn kafka_logger_names_map_to_components() {
        let check = |changes: &[(&str, Option<&str>)], expect: &str| assert_eq!(changed(changes).0, expect);
        check(&[("kafka.server.KafkaApis", Some("DEBUG"))], "broker=DEBUG root=INFO");
        check(
            &[("kafka.server.KafkaApis", Some("DEBUG")), ("kafka.server.ReplicaManager", Some("ERROR"))],
            "broker=DEBUG root=INFO",
        );
        check(
            &[("kafka.server.KafkaApis", Some("DEBUG")), ("broker", Some("WARN"))],
            "broker=WARN root=INFO",
        );
        check(
            &[("org.apache.kafka", Some("ERROR"))],
            "broker=ERROR groups=ERROR metadata=ERROR net=ERROR node=ERROR ottla=ERROR quorum=ERROR replication=ERROR root=INFO \
             storage=ERROR transactions=ERROR",
        );
        check(
            &[("kafka.coordinator.transaction.TransactionCoordinator", Some("DEBUG"))],
            "root=INFO transactions=DEBUG",
        );
        check(&[(REQUEST_LOGGER, Some("DEBUG"))], "kafka.request.logger=DEBUG root=INFO");
        check(&[("kafka", Some("TRACE")), ("kafka", None)], "root=INFO");
    }

    #[test]
    fn unknown_levels_and_loggers_are_rejected() {
        for level in LEVELS {
            assert!(LevelChange::set(ROOT, level).is_some(), "{level}");
        }
        assert_eq!(LevelChange::set(ROOT, "info"), None);
        assert!(!Loggers::default().has("kafka.foo"));
    }
}
