//! Queries over HTTP give a complete result or an error.

use std::io::{Read, Write};

use streams::{Materialized, StreamsState, TimeWindows};
use testkit::eventually_async;

use crate::app::{App, MINUTE, at, text, topology, wait_for_state};
use crate::cluster::ask;
use crate::local_state::counting;

#[tokio::test(flavor = "multi_thread")]
async fn a_range_selects_the_windows_of_all_keys() {
    let Some(app) = App::new(&["in"]).await else { return };
    app.send((0..5).map(|n| at(n * 60, "in", "a", ""))).await;
    let topology = topology(|builder| {
        let windowed = text(builder, "in").group_by_key().windowed_by(TimeWindows::of_size(MINUTE));
        windowed.materialized(Materialized::named("n").retention(48 * 60 * MINUTE)).count();
    });
    let streams =
        app.options(&[]).server("127.0.0.1:0").queryable::<String, i64>("n").start(topology).await.unwrap();
    app.catch_up(&["in"]).await;
    let [from, to] = [60, 120].map(|second| at(second, "in", "", "").timestamp.unwrap());
    let (_, windows) = ask(streams.server().unwrap(), &format!("/stores/n?from={from}&to={to}")).await;
    assert_eq!(
        windows.as_array().unwrap().iter().map(|window| &window["start"]).collect::<Vec<_>>(),
        [from, to]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_without_an_address_makes_its_keys_unavailable() {
    let Some(app) = App::new(&["in"]).await else { return };
    let options = app.options(&[("heartbeat.interval.ms", "100")]);
    let serving = options
        .clone()
        .server("127.0.0.1:0")
        .queryable::<String, i64>("n")
        .start(counting("n"))
        .await
        .unwrap();
    let state = tempfile::tempdir().unwrap();
    let silent = options.state_dir(state.path()).start(counting("n")).await.unwrap();
    wait_for_state(&silent, StreamsState::Running).await;
    for path in ["/stores/n", "/stores/n/a"] {
        let get = async || {
            let server = serving.server().unwrap();
            let (mut stream, mut response) = (std::net::TcpStream::connect(server).unwrap(), String::new());
            write!(stream, "GET {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\r\n").unwrap();
            tokio::task::block_in_place(|| stream.read_to_string(&mut response)).unwrap();
            response
        };
        let response = eventually_async("the rebalance ends", get, |it| !it.contains("rebalance")).await;
        assert!(
            response.starts_with("HTTP/1.1 503") && response.contains("has no application.server"),
            "{response}"
        );
    }
}
