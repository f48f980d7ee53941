//! What a node's process shows to the machine around it: its log, its metrics port and systemd's socket.

use testkit::Cluster;

use crate::manual::run_isolated;

#[test]
fn a_counter_is_described_by_the_name_that_its_format_expects() {
    let script = r#"
        ottla server 2>server.log >/dev/null &
        until grep -qs serving server.log; do sleep 0.1; done
        ottla kafka-topics --list
        curl -sf localhost:9644/metrics >plain
        curl -sf localhost:9644/metrics -H 'Accept: application/openmetrics-text' >open"#;
    let directory = tempfile::tempdir().unwrap();
    let Some(_) = run_isolated(directory.path(), script) else { return };
    for (file, name) in [("plain", "ottla_requests_total"), ("open", "ottla_requests")] {
        let page = std::fs::read_to_string(directory.path().join(file)).unwrap();
        let expected =
            format!("# HELP {name} Requests received\n# TYPE {name} counter\nottla_requests_total{{");
        assert!(page.contains(&expected), "{page}");
        let mut counters =
            page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"));
        assert!(counters.all(|name| name.ends_with("_total") == (file == "plain")), "{page}");
    }
}

#[test]
fn no_field_starts_a_line_of_the_log() {
    let script = r#"
        ottla server --override $'unknown\\nFORGED\\rFORGED\u2028FORGED=1' --override group.initial.rebalance.delay.ms=0 2>server.log >/dev/null &
        until grep -qs serving server.log; do sleep 0.1; done
        echo a | ottla kafka-console-producer --topic t
        ottla kafka-console-consumer --topic t --group $'g\nFORGED' --from-beginning --max-messages 1 >/dev/null 2>&1
        cat server.log"#;
    let Some(log) =
        run_isolated(tempfile::tempdir().unwrap().path(), &format!("export LC_ALL=C.UTF-8{script}"))
    else {
        return;
    };
    assert!(log.contains(r"g\nFORGED"), "{log}");
    assert!(!log.split(['\n', '\r', '\u{2028}']).any(|line| line.starts_with("FORGED")), "{log}");
}

#[test]
fn idle_connections_to_the_metrics_port_leave_descriptors_for_kafka_clients() {
    testkit::long_test!(Tools);
    let script = r#"
        (ulimit -n 256; exec ottla server 2>server.log >/dev/null) &
        until grep -qs serving server.log; do sleep 0.1; done
        for _ in $(seq 260); do exec {socket}<>/dev/tcp/127.0.0.1/9644; first=${first:-$socket}; done
        timeout 60 ottla kafka-topics --bootstrap-server 127.0.0.1:9092 --create --topic t
        curl -sf -m 60 localhost:9644/healthz
        timeout 60 cat <&$first"#;
    let Some(output) = run_isolated(tempfile::tempdir().unwrap().path(), script) else { return };
    assert_eq!(output, "Created topic t.\nok\n");
}

#[test]
fn systemd_is_told_when_the_node_serves_and_when_it_stops() {
    let mut node = Cluster::standalone(&[]);
    let path = node.path("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(testkit::timeout())).unwrap();
    let next = || {
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    };
    node.spawn_with(1, node.server_command(1).env("NOTIFY_SOCKET", &path));
    assert_eq!(next(), "READY=1");
    assert!(node.stop(1));
    assert_eq!(next(), "STOPPING=1");
}
