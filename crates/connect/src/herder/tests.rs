//! A herder on stores in memory, whose leader is a function.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::*;
use crate::store::{Log, MemoryLog};
use crate::worker::OffsetStore;
use crate::{Config, Connector, Error, OffsetMap, Release, State, Status, Tasks, async_trait};

struct OneTask;

#[async_trait]
impl Connector for OneTask {
    async fn task_configs(&mut self, config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        match config.originals().contains_key("is.down") {
            true => Err(Error::retriable("the database is down")),
            false => Ok(vec![Properties::new()]),
        }
    }
}

const PLUGINS: &[Plugin] = &[Plugin {
    class: "OneTask",
    aliases: &[],
    version: "1",
    keys: &[],
    connector: || Box::new(OneTask),
    tasks: Tasks::Source(|| unreachable!("no task configs are stored")),
}];

fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn parts() -> HerderParts {
    let memory = |replay| Box::new(MemoryLog::new(replay)) as Box<dyn Log>;
    let assignment =
        Assignment { generation: 1, leader: Some("leader".to_owned()), work: AssignedWork::Everything };
    let converters = properties(&[("key.converter", "JsonConverter"), ("value.converter", "JsonConverter")]);
    HerderParts {
        worker: WorkerConfig::parse(&converters).unwrap(),
        plugins: PLUGINS,
        providers: Providers::default(),
        worker_id: "worker".to_owned(),
        configs: Configs::new(memory),
        statuses: Statuses::new(memory),
        offsets: Arc::new(Offsets::new(memory)),
        exactly_once: None,
        assignment: watch::channel(assignment).1,
    }
}

#[tokio::test]
async fn a_standalone_worker_remembers_which_connectors_it_created() {
    let offsets = parts().offsets;
    let commit =
        async |name| offsets.store(name, vec![(Arc::default(), Some(OffsetMap::new()))]).await.unwrap();
    commit("old").await;
    for _start in 0..2 {
        let leader = |_, _, _| -> Forwarded { Box::pin(async { Ok(()) }) };
        let (herder, running) = Herder::start(
            HerderParts { offsets: offsets.clone(), ..parts() },
            Arc::new(leader),
            Access::default(),
        );
        for (name, release) in [("old", Release::V1_0), ("new", Release::CURRENT)] {
            herder.create(name, properties(&[("connector.class", "OneTask")]), None).await.unwrap();
            commit(name).await;
            assert_eq!(Release::of(&herder.with_release(name, Properties::new())), release, "{name}");
        }
        running.stop().await;
    }
}

#[tokio::test]
async fn a_connector_without_its_tasks_says_why() {
    static IS_REACHABLE: AtomicBool = AtomicBool::new(false);
    let leader = |_, _, _| -> Forwarded {
        Box::pin(async {
            IS_REACHABLE.load(Ordering::Relaxed).then_some(()).ok_or(Error::retriable("bad certificate"))
        })
    };
    let (herder, running) = Herder::start(parts(), Arc::new(leader), Access::default());
    let until = async |name: &str, end: &str| {
        let status = || herder.status_of(name).unwrap_or_default()["connector"].clone();
        let shown = async {
            while status()["state"] != "RUNNING"
                || !status()["trace"].as_str().unwrap_or("none").trim().ends_with(end)
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), shown)
            .await
            .unwrap_or_else(|_| panic!("{end}: {}", status()));
    };
    let class = ("connector.class", "OneTask");
    herder.create("a", properties(&[class]), None).await.unwrap();
    herder.create("b", properties(&[class, ("is.down", "")]), None).await.unwrap();
    until("a", "cannot write the task configs: bad certificate; retrying").await;
    until("b", "cannot generate the task configs: the database is down; retrying").await;
    IS_REACHABLE.store(true, Ordering::Relaxed);
    until("a", "none").await;
    running.stop().await;
}

#[tokio::test]
async fn a_worker_restores_the_status_that_its_predecessor_has_overwritten() {
    let leader = |_, _, _| -> Forwarded { Box::pin(async { Ok(()) }) };
    let (herder, running) = Herder::start(parts(), Arc::new(leader), Access::default());
    let statuses = &herder.shared.statuses;
    let await_running = async || {
        let shown = async {
            while statuses.connector("a").is_none_or(|status| status.state != State::Running) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), shown).await.unwrap();
    };
    herder.create("a", properties(&[("connector.class", "OneTask")]), None).await.unwrap();
    await_running().await;
    let late = Status { worker_id: "paused".to_owned(), ..herder.status("a", State::Unassigned, None, 0) };
    statuses.set([("a".to_owned(), Some(late))].into(), Default::default()).await.unwrap();
    await_running().await;
    running.stop().await;
}

#[test]
fn naming_a_converter_causes_no_warning() {
    for converter in ["SimpleHeaderConverter", "StringConverter", "JsonConverter"] {
        let given =
            properties(&[("name", "a"), ("connector.class", "OneTask"), ("header.converter", converter)]);
        assert_eq!(validate::check_unused(&PLUGINS[0], &given).unwrap(), [""; 0], "{converter}");
    }
}

#[tokio::test]
async fn validation_names_the_cause() {
    let errors = async |more: &[(&str, &str)]| {
        let given = properties(&[&[("name", "a"), ("connector.class", "OneTask")], more].concat());
        let validation = judge(PLUGINS, &Providers::all(), &given).await.unwrap();
        Vec::from_iter(validation.configs.into_iter().flat_map(|info| info.errors)).join("; ")
    };
    let secret = errors(&[("tasks.max", "${env:OTTLA_NO_SUCH}")]).await;
    assert!(secret.ends_with("the environment has no variable OTTLA_NO_SUCH"), "{secret}");
    let transform =
        errors(&[("transforms", "t"), ("transforms.t.type", "io.debezium.transforms.HeaderToValue")]).await;
    assert!(transform.contains("plugin.path"), "{transform}");
    assert!(errors(&[("strict", "yes")]).await.contains("strict"));
    assert_eq!(
        errors(&[("value.converter.value.schema.id.serializer", "HeaderSchemaIdSerializer")]).await,
        ""
    );
}
