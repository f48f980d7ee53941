//! A herder on stores in memory, whose leader is a function.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::*;
use crate::store::{Log, MemoryLog};
use crate::{Config, Connector, Error, Tasks, async_trait};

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

#[tokio::test]
async fn a_connector_without_its_tasks_says_why() {
    static IS_REACHABLE: AtomicBool = AtomicBool::new(false);
    let memory = |replay| Box::new(MemoryLog::new(replay)) as Box<dyn Log>;
    let assignment =
        Assignment { generation: 1, leader: Some("leader".to_owned()), share: Share::Everything };
    let converters = properties(&[("key.converter", "JsonConverter"), ("value.converter", "JsonConverter")]);
    let parts = Parts {
        worker: WorkerConfig::parse(&converters).unwrap(),
        plugins: PLUGINS,
        providers: Providers::default(),
        worker_id: "worker".to_owned(),
        configs: Configs::new(memory),
        statuses: Statuses::new(memory),
        offsets: Arc::new(Offsets::new(memory)),
        exactly_once: None,
        assignment: watch::channel(assignment).1,
    };
    let leader = |_, _, _| -> Forwarded {
        Box::pin(async {
            IS_REACHABLE.load(Ordering::Relaxed).then_some(()).ok_or(Error::retriable("bad certificate"))
        })
    };
    let (herder, running) = Herder::start(parts, Arc::new(leader));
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

#[test]
fn naming_a_converter_causes_no_warning() {
    for converter in ["SimpleHeaderConverter", "StringConverter", "JsonConverter"] {
        let given =
            properties(&[("name", "a"), ("connector.class", "OneTask"), ("header.converter", converter)]);
        assert_eq!(validate::check_unused(&PLUGINS[0], &given).unwrap(), [""; 0], "{converter}");
    }
}
