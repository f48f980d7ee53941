//! `ottla migrate check`: what blocks replacing the nodes of an Apache Kafka cluster with Ottla.
//!
//! ```text
//!  survey: reads the cluster ─► rules: facts to findings, with the node's own checks ─► text or JSON
//! ```
//! Invariant: the check sends only read-only requests, and a refused request becomes a finding instead of an error.

mod new_broker;
mod report;
mod rules;
mod survey;

use std::path::{Path, PathBuf};

use base::config::{Properties, properties};
use clap::Subcommand;
use operations::{Error, Result, Session};

use crate::io_error;
use crate::output::Output;

/// Checks a node's settings as its start would. The caller provides this function, because the node is in a higher
/// layer.
pub type Review = fn(Properties, Origin) -> NodeReview;

/// Where a node's settings come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The node's properties file, read on the node's own machine.
    File,
    /// A DescribeConfigs response. The values that the broker withholds are empty.
    Described,
}

/// What would happen if a node were started with given settings.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct NodeReview {
    /// The errors that would stop the start.
    pub refusals: Vec<String>,
    /// The settings that the node would warn of or ignore.
    pub differences: Vec<String>,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List what blocks a takeover and what will differ. It changes nothing, and exits with 1 for a blocker
    Check {
        /// Also check a node's server.properties, with its key stores and JAAS file; run it on that node. May be repeated
        #[arg(long, value_name = "FILE")]
        config: Vec<PathBuf>,
    },
}

pub(crate) async fn run(command: Command, session: &Session, output: &Output, review: Review) -> Result<()> {
    let Command::Check { config } = command;
    let files = config.iter().map(|path| read_file(path)).collect::<Result<Vec<_>>>()?;
    let cluster = survey::survey(session.admin().await?).await?;
    let report = rules::assess(&cluster, &files, review);
    output.print(&report, |report| report.text())?;
    if !report.blockers.is_empty() {
        std::process::exit(1);
    }
    Ok(())
}

fn read_file(path: &Path) -> Result<rules::NodeFile> {
    let bytes = std::fs::read(path).map_err(io_error(path))?;
    let name = path.display().to_string();
    let properties = properties::read(&bytes).map_err(|error| Error::invalid(format!("{name}: {error}")))?;
    Ok(rules::NodeFile { name, properties })
}
