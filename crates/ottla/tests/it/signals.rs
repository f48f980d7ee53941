//! A signal stops a process whenever it arrives.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use crate::node::{Node, command, free_port};

#[test]
fn sigterm_during_the_last_steps_of_startup_stops_the_node() {
    // A full standard output holds the node at its banner.
    let (mut output, mut reader) = UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    while output.write(&[0; 512]).is_ok() {}
    output.set_nonblocking(false).unwrap();
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut server = command(dir.path(), port, &[]);
    server.stdout(OwnedFd::from(output));
    let node = Node::run(server, port);
    node.terminate();
    std::thread::sleep(Duration::from_millis(500));
    std::thread::spawn(move || std::io::copy(&mut reader, &mut std::io::sink()));
    assert!(node.await_exit());
}
