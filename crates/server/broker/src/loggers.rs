//! The loggers of this process and their levels, for the BROKER_LOGGER config resource (KIP-412).
//!
//! Each component (crate) has a logger, and Kafka's logger names are aliases for the component that does the
//! same work. A logger without its own level inherits from its parent: `kafka.server.KafkaApis` from `kafka`,
//! and that from `root`. This module only stores the levels; the runtime applies them.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

/// The BROKER_LOGGER resource type, which is never stored in the metadata.
pub(crate) const BROKER_LOGGER: i8 = 8;

/// The root logger, from which all others inherit.
pub const ROOT: &str = "root";

/// The component name that stands for all components.
const ALL: &str = "";

/// Each component, which is also a logger name, with the Kafka loggers that map to it.
const PARTS: [(&str, &[&str]); 11] = [
    (ALL, &["kafka", "org.apache.kafka"]),
    (
        "broker",
        &[
            "kafka.authorizer.logger",
            "kafka.cluster.Partition",
            "kafka.cluster.Replica",
            "kafka.coordinator.transaction.TransactionMarkerChannelManager",
            "kafka.log.LogManager",
            "kafka.request.logger",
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

/// Every logger except [`ROOT`], with its component.
static LOGGERS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let of_part = |(part, names): (&'static str, &'static [&str])| {
        let own = Some(part).filter(|part| *part != ALL);
        names.iter().copied().chain(own).map(move |name| (name, part))
    };
    PARTS.into_iter().flat_map(of_part).collect()
});

/// Kafka's levels, least verbose first. FATAL behaves like ERROR.
const LEVELS: [&str; 6] = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// A listener for level changes. It gets `root` and every component with an explicit level.
type OnChange = Box<dyn Fn(&BTreeMap<&'static str, &'static str>) + Send + Sync>;

/// The levels of the loggers.
pub struct Loggers {
    state: Mutex<State>,
}

struct State {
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
        let state = State { levels: BTreeMap::from([(ROOT, "INFO")]), on_change: None };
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
    pub fn on_change(&self, follow: OnChange) {
        self.state().on_change = Some(follow);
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
        if let Some(follow) = &state.on_change {
            follow(&state.of_parts());
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn level(&self, name: &str) -> &'static str {
        let above = std::iter::successors(Some(name), |name| Some(name.rsplit_once('.')?.0));
        let own = above.into_iter().find_map(|name| self.levels.get(name));
        own.copied().unwrap_or(self.levels[ROOT])
    }

    /// Returns each component's level: that of its own logger, or else the most verbose one set on its Kafka
    /// aliases.
    fn of_parts(&self) -> BTreeMap<&'static str, &'static str> {
        let mut parts = BTreeMap::from([(ROOT, self.levels[ROOT])]);
        for (part, _) in PARTS.into_iter().filter(|(part, _)| *part != ALL) {
            let stands = |name: &&str| LOGGERS.get(*name).is_some_and(|of| *of == part || *of == ALL);
            let given = self.levels.iter().filter(|(name, _)| stands(name)).map(|(_, level)| *level);
            let loudest = given.max_by_key(|level| LEVELS.iter().position(|known| known == level));
            if let Some(level) = self.levels.get(part).copied().or(loudest) {
                parts.insert(part, level);
            }
        }
        parts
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
        let told = Arc::new(Mutex::new(String::new()));
        let teller = told.clone();
        loggers.on_change(Box::new(move |levels| {
            let levels: Vec<_> = levels.iter().map(|(part, level)| format!("{part}={level}")).collect();
            *teller.lock().unwrap() = levels.join(" ");
        }));
        for (name, level) in changes {
            assert!(loggers.has(name), "{name}");
            let change = level.map_or(Some(LevelChange::unset(name)), |level| LevelChange::set(name, level));
            loggers.apply(change);
        }
        let told = told.lock().unwrap().clone();
        (told, loggers.levels().into_iter().collect())
    }

    #[test]
    fn a_logger_without_a_level_has_that_of_the_one_above_it() {
        let (told, levels) = changed(&[("storage", Some("DEBUG")), (ROOT, Some("WARN"))]);
        assert_eq!(told, "root=WARN storage=DEBUG");
        assert_eq!((levels["storage"], levels["broker"], levels["kafka"]), ("DEBUG", "WARN", "WARN"));
        let (told, levels) =
            changed(&[(ROOT, Some("WARN")), ("storage", Some("DEBUG")), ("storage", None), (ROOT, None)]);
        assert_eq!((told.as_str(), levels["storage"]), ("root=WARN", "WARN"));
        let (_, levels) = changed(&[("kafka", Some("DEBUG"))]);
        assert_eq!((levels["kafka.server.KafkaApis"], levels["state.change.logger"]), ("DEBUG", "INFO"));
    }

    #[test]
    fn kafkas_loggers_stand_for_the_parts_that_do_their_work() {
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
        check(&[("kafka", Some("TRACE")), ("kafka", None)], "root=INFO");
    }

    #[test]
    fn only_kafkas_levels_are_levels() {
        for level in LEVELS {
            assert!(LevelChange::set(ROOT, level).is_some(), "{level}");
        }
        assert_eq!(LevelChange::set(ROOT, "info"), None);
        assert!(!Loggers::default().has("kafka.foo"));
    }
}
