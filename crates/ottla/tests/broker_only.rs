//! The binary without the feature `services`: `cargo test --no-default-features`.

#![cfg(not(feature = "services"))]

use std::path::Path;
use std::process::{Command, Output};

use testkit::Cluster;

/// Runs a command line in `dir`, which also holds its profiles.
fn ottla(dir: &Path, line: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(line.split(' ')).current_dir(dir).env("XDG_CONFIG_HOME", dir).output().unwrap()
}

#[track_caller]
fn output_of(dir: &Path, line: &str) -> String {
    let output = ottla(dir, line);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_refused(dir: &Path, line: &str) {
    let output = ottla(dir, line);
    assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("needs the Cargo feature `services`"), "{line}: {errors}");
}

#[test]
fn records_are_produced_and_consumed_and_service_flags_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let node = Cluster::standalone(&["ottla.services=none"]).started();
    let on_node = |line: &str| format!("{line} --bootstrap-server {}", node.servers());
    output_of(dir, &on_node("kafka-topics --create --topic t --partitions 1"));
    output_of(dir, &on_node("produce t hello"));
    for line in [
        "produce t --file a.csv",
        "produce t 1 --value-format avro",
        "consume t --value-format registry",
        "consume t --where a>1",
        "topic list --registry-url http://127.0.0.1:1",
        "kafka-console-consumer --topic t --timeout-ms 1 --formatter AvroMessageFormatter",
        "kafka-console-producer --topic t --line-reader AvroMessageReader",
    ] {
        assert_refused(dir, &on_node(line));
    }
    assert_eq!(output_of(dir, &on_node("consume t")), "hello\n");
    let consume = "kafka-console-consumer --topic t --from-beginning --max-messages 1 --timeout-ms 60000";
    assert_eq!(output_of(dir, &on_node(consume)), "hello\n");
    assert!(output_of(dir, &on_node("status")).contains(node.servers()));
}

#[test]
fn service_commands_and_settings_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    for line in [
        "sql",
        "registry",
        "registry --help",
        "connect",
        "connect-standalone worker.properties",
        "demo meters",
        "schema list",
        "connector list",
        "console",
        "proxy",
        "kafka-avro-console-consumer --topic t",
    ] {
        assert_refused(dir.path(), line);
    }
    // The invalid node id ends the process even if the setting is accepted.
    for setting in ["ottla.services=sql", "ottla.services=all", "ottla.connect.group.id=a"] {
        assert_refused(dir.path(), &format!("--override node.id=x --override {setting}"));
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "a refusal creates no files");
}

#[test]
fn help_lists_only_what_is_built() {
    let dir = tempfile::tempdir().unwrap();
    for (line, listed, absent) in [
        ("--help", "ottla cluster", &["sql", "connect", "registry", "schema", "console", "demo"][..]),
        ("tools", "kafka-topics", &["avro", "connect-"]),
        ("consume --help", "--follow", &["--where", "--registry-url"]),
    ] {
        let help = output_of(dir.path(), line);
        assert!(help.contains(listed), "{help}");
        assert_eq!(absent.iter().find(|word| help.contains(*word)), None, "{help}");
    }
}
