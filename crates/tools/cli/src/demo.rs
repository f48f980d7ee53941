//! Runs the demos on the nodes of `ottla cluster`.

use std::path::Path;

use demos::{LocalCluster, Pending};
pub use demos::{NODE, SHOP, WORKER};

use crate::cluster::nodes::Nodes;
use crate::failure::Result;

/// Runs `demo NAME …` and returns the exit code, which is 0 if the results were right.
pub fn run(arguments: &[String]) -> u8 {
    run_with(arguments, |_, _| Err("--keep needs the console of the ottla binary".to_owned()))
}

/// Like [`run`], with a way to start the console for `--keep`.
pub fn run_with(arguments: &[String], start_console: demos::StartConsole) -> u8 {
    demos::run(arguments, start_cluster, start_console)
}

fn start_cluster<'a>(
    dir: &'a Path,
    count: u16,
    first_port: u16,
    settings: &'a [(&'a str, &'a str)],
) -> Pending<'a, Box<dyn LocalCluster>> {
    Box::pin(async move {
        let mut nodes = Nodes::prepare(dir, Some(count), first_port, settings)?;
        nodes.start_all()?;
        crate::cluster::ready(&nodes.servers(), count.into()).await?;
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
