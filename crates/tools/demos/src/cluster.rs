//! The cluster that a demo runs on. The caller provides `kafka-storage`, which is in a crate above this one.

use std::path::Path;

pub use commands::cluster::TO_CONTROLLER;
use commands::cluster::{Nodes, RunTool, ready};
use terminal::failure::Result;

use crate::Pending;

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

/// Starts the nodes of `ottla cluster`, as a [`StartCluster`] does. `run_tool` formats them.
pub fn start_local_cluster<'a>(
    run_tool: RunTool,
    dir: &'a Path,
    count: u16,
    first_port: u16,
    settings: &'a [(&'a str, &'a str)],
) -> Pending<'a, Box<dyn LocalCluster>> {
    Box::pin(async move {
        let mut nodes = Nodes::prepare(run_tool, dir, Some(count), first_port, settings)?;
        nodes.start_all()?;
        ready(&nodes.servers(), count.into()).await?;
        Ok(Box::new(nodes) as Box<dyn LocalCluster>)
    })
}

impl LocalCluster for Nodes {
    fn bootstrap_servers(&self) -> String {
        self.servers()
    }

    fn kill_and_restart(&mut self, id: u16) -> Result<()> {
        self.restart(id)
    }
}
