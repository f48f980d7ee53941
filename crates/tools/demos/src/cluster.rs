//! The cluster that a demo runs on. The caller provides it, because formatting nodes is the job of the tools above this crate.

use std::path::Path;

use terminal::failure::Result;

use crate::Pending;

/// The distance from a node's broker port to its controller port.
pub const TO_CONTROLLER: u16 = 100;

/// Node processes on this machine, which are killed when the value is dropped.
pub trait LocalCluster {
    /// The addresses of all brokers.
    fn bootstrap_servers(&self) -> String;

    /// Sends SIGKILL to a node and starts it again.
    fn kill_and_restart(&mut self, id: u16) -> Result<()>;
}

/// Starts a cluster and waits until it is ready. Takes the directory, the number of nodes, the first port and further settings.
pub type StartCluster =
    for<'a> fn(&'a Path, u16, u16, &'a [(&'a str, &'a str)]) -> Pending<'a, Box<dyn LocalCluster>>;
