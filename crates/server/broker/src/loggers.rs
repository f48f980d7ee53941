//! The loggers of this process and their levels, as the broker-logger resource shows and sets them.
//!
//! There is one logger for each part of the program; Kafka's loggers stand for the parts that do their work here. One that was
//! given no level has that of the logger above it: `kafka` for `kafka.server.KafkaApis`, in the end `root`. Nothing is logged
//! here: whoever does follows the levels of the parts.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

/// The resource type of a broker's loggers, which no metadata record has.
pub(crate) const BROKER_LOGGER: i8 = 8;

/// The logger that the others take their level from.
pub const ROOT: &str = "root";

/// Stands for every part.
const ALL: &str = "";

/// The parts, each a logger of its own name, and Kafka's loggers of the same work.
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

/// Every logger but [`ROOT`], with its part.
static LOGGERS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let of_part = |(part, names): (&'static str, &'static [&str])| {
        let own = Some(part).filter(|part| *part != ALL);
        names.iter().copied().chain(own).map(move |name| (name, part))
    };
    PARTS.into_iter().flat_map(of_part).collect()
});

/// Kafka's levels, the quietest first; FATAL shows what ERROR shows.
const LEVELS: [&str; 6] = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// Told the levels of the parts whenever one changes: those that have another than `root`, and `root`.
type OnChange = Box<dyn Fn(&BTreeMap<&'static str, &'static str>) + Send + Sync>;

/// The loggers' levels.
pub struct Loggers {
    state: Mutex<State>,
}

struct State {
    /// Those that were given one; `root` always was.
    levels: BTreeMap<&'static str, &'static str>,
    on_change: Option<OnChange>,
}

/// A change that was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelChange<'a> {
    logger: &'a str,
    level: Option<&'static str>,
}

impl<'a> LevelChange<'a> {
    /// The logger gets this level; nothing when there is no such level.
    pub fn set(logger: &'a str, level: &str) -> Option<Self> {
        let level = LEVELS.into_iter().find(|known| *known == level)?;
        Some(Self { logger, level: Some(level) })
    }

    /// The logger takes its level from the one above it again.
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
    /// Whether there is such a logger.
    pub fn has(&self, name: &str) -> bool {
        known(name).is_some()
    }

    /// Every logger with the level that it has, its own or that of the one above it; sorted by name.
    pub fn levels(&self) -> Vec<(&'static str, &'static str)> {
        let state = self.state();
        let names = LOGGERS.keys().copied().chain([ROOT]);
        let mut levels: Vec<_> = names.map(|name| (name, state.level(name))).collect();
        levels.sort_unstable();
        levels
    }

    /// `follow` is told of every change from now on.
    pub fn on_change(&self, follow: OnChange) {
        self.state().on_change = Some(follow);
    }

    /// Makes the changes.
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

    /// A part has the level of its own logger, or else the loudest that Kafka's loggers were given for it.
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

/// The name as the table has it.
fn known(name: &str) -> Option<&'static str> {
    let in_table = LOGGERS.get_key_value(name).map(|(name, _)| *name);
    in_table.or((name == ROOT).then_some(ROOT))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// What the parts are told after these changes, and the levels that are shown.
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
