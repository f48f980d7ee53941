//! Startup errors: one sentence names the cause. Settings that are merely obsolete do not prevent a start.

use std::ffi::OsStr;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Command;

use testkit::{Cluster, Process, free_port, ottla_path};

use crate::wire::Connection;

#[track_caller]
fn check(said: &str, expect: &[&str]) {
    let last = said.lines().last().unwrap_or_default();
    for part in expect {
        assert!(last.contains(part), "'{part}' is missing in: {said}");
    }
}

fn refusal(setting: &str) -> String {
    Cluster::standalone(&[setting]).refusal(1)
}

fn log_dirs(dir: &Path) -> String {
    format!("log.dirs={}", dir.display())
}

#[test]
fn a_port_in_use() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    check(
        &refusal(&format!("listeners=PLAINTEXT://127.0.0.1:{port}")),
        &[&port.to_string(), "the port is in use by another process"],
    );
}

#[test]
fn a_directory_that_is_not_ours() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("photo.jpg"), "not a log").unwrap();
    let path = dir.path().display().to_string();
    check(&refusal(&log_dirs(dir.path())), &[&path, "never formatted"]);
    assert!(!dir.path().join("meta.properties").exists(), "the directory is unchanged");
}

#[test]
fn another_process_has_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let _node = Cluster::standalone(&[&log_dirs(dir.path())]).started();
    let path = dir.path().display().to_string();
    check(&refusal(&log_dirs(dir.path())), &[&path, "another process"]);
}

#[test]
fn settings_that_are_not_built() {
    let ssl = "listeners=SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:9093";
    check(&refusal(ssl), &["SSL"]);
    let authorizer = "authorizer.class.name=com.example.Authorizer";
    check(&refusal(authorizer), &["authorizer.class.name"]);
    check(&refusal("num.partitions=none"), &["num.partitions", "none"]);
}

#[test]
fn a_configuration_from_zookeepers_days_runs_as_one_node() {
    let dir = tempfile::tempdir().unwrap();
    let (file, port) = (dir.path().join("server.properties"), free_port());
    let data = dir.path().join("data");
    // As Windows saves it, byte-order mark included.
    let text = format!(
        "\u{feff}# Pr\u{fc}fstand\r\nzookeeper.connect=localhost:2181\r\nbroker.id=7\r\nport={port}\r\nlog.dirs={}\r\n",
        data.display()
    );
    std::fs::write(&file, text).unwrap();
    let mut command = Command::new(ottla_path());
    command.arg("server").arg(&file).args(["--override", "ottla.http.address=127.0.0.1:0"]);
    let node = Process::spawn(&mut command);
    let log = node.await_log("serving");
    let warned: Vec<_> = log.lines().filter(|line| line.contains("WARN")).collect();
    assert!(
        matches!(warned[..], [one] if one.contains("process.roles replaces zookeeper.connect")),
        "{warned:?}"
    );
    assert!(Connection::dial(&format!("127.0.0.1:{port}")).is_served());
    let meta = std::fs::read_to_string(data.join("meta.properties")).unwrap();
    assert!(meta.contains("node.id=7"), "{meta}");
}

#[test]
fn data_from_zookeepers_days_stay_as_they_are() {
    let dir = tempfile::tempdir().unwrap();
    let files = [
        ("meta.properties", "version=0\nbroker.id=1\ncluster.id=x\n"),
        ("t-0/00000000000000000000.log", "old"),
    ];
    std::fs::create_dir(dir.path().join("t-0")).unwrap();
    files.iter().for_each(|(name, text)| std::fs::write(dir.path().join(name), text).unwrap());
    let said = refusal(&log_dirs(dir.path()));
    check(&said, &[&dir.path().display().to_string(), "ZooKeeper-mode cluster and is left", "MirrorMaker"]);
    for (name, text) in files {
        assert_eq!(std::fs::read_to_string(dir.path().join(name)).unwrap(), text, "{name}");
    }
}

#[test]
fn an_argument_in_another_encoding_is_refused() {
    let word = OsStr::from_bytes(b"gr\xf6\xdfe");
    let ran = Command::new(ottla_path()).args(["produce", "cities"]).arg(word).output().unwrap();
    let said = String::from_utf8(ran.stderr).unwrap();
    assert_eq!(ran.status.code(), Some(2));
    assert!(said.starts_with("the argument 'gr\u{fffd}\u{fffd}e' is not valid UTF-8"), "{said}");
}
