//! Queries from other tasks and instances.

use streams::StreamsState;
use testkit::eventually_async;

use crate::app::{App, at, wait_for_state};
use crate::local_state::counting;

const QUICK: (&str, &str) = ("heartbeat.interval.ms", "100");

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_moves_into_a_task_and_names_the_owner_of_a_key() {
    let Some(app) = App::new(&["in"]).await else { return };
    app.send((0..20).map(|n| at(0, "in", n, ""))).await;
    let state = tempfile::tempdir().unwrap();
    let instances = [
        app.start(&[QUICK], &counting("n")).await,
        app.options(&[QUICK]).state_dir(state.path()).start(counting("n")).await.unwrap(),
    ];
    app.catch_up(&["in"]).await;
    let stores = instances
        .each_ref()
        .map(|instance| instance.key_value_store::<String, i64>("n").unwrap().into_owned());
    for (instance, store) in instances.iter().zip(stores.clone()) {
        let local =
            async || store.owners().map_or(0, |owners| owners.iter().filter(|owner| owner.is_local).count());
        eventually_async("the partitions are shared", local, |partitions| *partitions == 2).await;
        wait_for_state(instance, StreamsState::Running).await;
        let check = async move {
            for key in (0..20).map(|n| n.to_string()) {
                assert_eq!(store.get(&key).await.unwrap(), store.owner(&key).unwrap().is_local.then_some(1));
            }
        };
        tokio::spawn(check).await.unwrap();
    }
    let running = app.options(&[]).clean_up().unwrap_err().to_string();
    assert!(running.contains("an instance is running"), "{running}");
    for instance in instances {
        instance.close().await.unwrap();
    }
    assert!(stores[0].get(&"0".to_owned()).await.is_err());
    std::fs::write(app.state.path().join("app/notes.txt"), "kept").unwrap();
    app.options(&[]).clean_up().unwrap();
    let files =
        std::fs::read_dir(app.state.path().join("app")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(
        files.collect::<std::collections::BTreeSet<_>>(),
        ["kafka-streams-process-metadata".into(), "notes.txt".into()].into()
    );
}
