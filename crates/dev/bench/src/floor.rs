//! The floor: the least that three nodes must do for the loads of [`crate::traffic`].
//!
//! Each node is one thread. It checks a batch's CRC, writes it to its partition's file, lets two followers and a consumer
//! read it back, and acknowledges it. It has no failover, indexes, retention or validation of records, so its CPU time is
//! almost all the kernel's. Node `n` leads the partitions whose index is `n` modulo three.

mod node;
mod partition;

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::error::{Error, Result, Tried};
use crate::process::Process;
use node::Node;

/// Each has a replica of every partition.
pub(crate) const NODES: usize = 3;
pub(crate) const PARTITIONS: usize = 100;

/// Three running processes of `bench floor`. They end when this is dropped.
pub(crate) struct Floor {
    pub(crate) addresses: Vec<SocketAddr>,
    children: Vec<Child>,
}

impl Floor {
    /// Starts the nodes, with their files in `dir`.
    pub(crate) fn start(dir: &Path) -> Result<Self> {
        std::fs::create_dir_all(dir).tried(|| format!("create {}", dir.display()))?;
        let program = std::env::current_exe().tried(|| "find this program".to_owned())?;
        let mut floor = Self { addresses: Vec::new(), children: Vec::new() };
        for id in 0..NODES {
            let mut command = Command::new(&program);
            command.arg("floor").arg(id.to_string()).arg(dir).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut child = command.spawn().tried(|| "start the floor".to_owned())?;
            let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
            floor.children.push(child);
            floor.addresses.push(read_address(&mut output)?);
        }
        let lines: String = floor.addresses.iter().map(|address| format!("{address}\n")).collect();
        for child in &mut floor.children {
            let input = child.stdin.as_mut().expect("it is piped");
            input.write_all(lines.as_bytes()).tried(|| "introduce the floor's nodes".to_owned())?;
        }
        Ok(floor)
    }

    /// Returns the CPU time of all nodes.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        self.children.iter().map(|child| Process(child.id()).cpu()).sum()
    }
}

impl Drop for Floor {
    fn drop(&mut self) {
        for child in &mut self.children {
            // It closes the child's standard input first.
            let _ = child.wait();
        }
    }
}

/// Serves as node `id`. Prints its address, reads those of all three nodes, and ends when standard input closes.
///
/// # Errors
/// A system call has failed, or a request is not one that the loads send.
pub fn serve(id: usize, dir: &Path) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).tried(|| "listen".to_owned())?;
    println!("{}", listener.local_addr().tried(|| "listen".to_owned())?);
    let mut input = io::stdin().lock();
    let addresses: Vec<_> = (0..NODES).map(|_| read_address(&mut input)).collect::<Result<_>>()?;
    Node::new(id, dir, listener, &addresses)?.run(&input)
}

fn read_address(input: &mut impl BufRead) -> Result<SocketAddr> {
    let mut line = String::new();
    input.read_line(&mut line).tried(|| "read an address of the floor".to_owned())?;
    line.trim().parse().map_err(|_| Error::Answer(format!("{line:?} is no address of the floor")))
}

/// Runs the floor on threads of this process. It ends when the returned sockets are dropped.
#[cfg(test)]
pub(crate) fn start_threads(dir: &Path) -> (Vec<SocketAddr>, Vec<std::os::unix::net::UnixStream>) {
    let listeners = [(); NODES].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
    let addresses: Vec<_> = listeners.iter().map(|listener| listener.local_addr().unwrap()).collect();
    let mut lifelines = Vec::new();
    for (id, listener) in listeners.into_iter().enumerate() {
        let (kept, watched) = std::os::unix::net::UnixStream::pair().unwrap();
        let node = Node::new(id, dir, listener, &addresses).unwrap();
        std::thread::spawn(move || node.run(&watched).unwrap());
        lifelines.push(kept);
    }
    (addresses, lifelines)
}
