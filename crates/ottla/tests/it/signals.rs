//! A signal stops a process whenever it arrives.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use testkit::Cluster;

#[test]
fn sigterm_during_the_last_steps_of_startup_stops_the_node() {
    // A full standard output holds the node at its banner.
    let (mut output, mut reader) = UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    while output.write(&[0; 512]).is_ok() {}
    output.set_nonblocking(false).unwrap();
    let mut node = Cluster::standalone(&[]);
    // The shell turns its standard input, the socket, into the node's standard output.
    node.prelude = "exec >&0 </dev/null";
    node.spawn_with(1, node.server_command(1).stdin(OwnedFd::from(output)));
    node.await_log(1, "serving");
    node.signal(1, "-TERM");
    std::thread::sleep(Duration::from_millis(500));
    std::thread::spawn(move || std::io::copy(&mut reader, &mut std::io::sink()));
    assert!(node.process(1).await_exit().success());
}

#[test]
fn sighup_stops_the_node_cleanly_unless_it_is_ignored() {
    let mut node = Cluster::standalone(&[]);
    node.prelude = r#"exec nohup "$0" "$@""#;
    node.start(&[1]);
    node.signal(1, "-HUP");
    let (is_ok, output) = testkit::ottla(&format!("topic create t -b {}", node.servers()));
    assert!(is_ok, "{output}");
    node.kill(1);

    let Some(()) = testkit::require_program("perl") else { return };
    // The tests may run under nohup themselves.
    node.prelude = r#"exec perl -e '$SIG{HUP} = "DEFAULT"; exec @ARGV' "$0" "$@""#;
    node.start(&[1]);
    node.end(1, "-HUP");
    assert!(node.dir(1).join(".kafka_cleanshutdown").exists());
}
