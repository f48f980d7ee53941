//! The process that owns an ephemeral cluster: reads commands, and prints one line of JSON for each.

use std::io::{self, Write};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::EphemeralError;
use super::cluster::Cluster;
use super::node::Urls;
use crate::arguments::EphemeralArguments;
use crate::node::StopSignals;

/// The first line of output.
#[derive(Serialize, Deserialize)]
pub(super) struct Ready {
    pub(super) bootstrap_servers: String,
    #[serde(flatten)]
    pub(super) urls: Urls,
    directory: String,
    /// The client file of the admin user, with `--secure`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) command_config: Option<String>,
}

/// Runs the cluster until standard input ends.
pub fn run(arguments: &EphemeralArguments) -> Result<(), EphemeralError> {
    // Stop signals are ignored, so that one sent to all processes of this name does not prevent the cleanup. The
    // parent gets that signal too, and closes this process's input.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _ignored = runtime.block_on(async { StopSignals::install() })?;

    let mut cluster = Cluster::create(arguments)?;
    let serving = cluster.start(&arguments.topics)?;
    serving[0].warnings.iter().for_each(|message| warn(message));
    let addresses: Vec<_> = serving.iter().map(|node| node.address.as_str()).collect();
    print(&Ready {
        bootstrap_servers: addresses.join(","),
        urls: serving[0].urls.clone(),
        directory: cluster.directory().display().to_string(),
        command_config: commands::cluster::admin_file(cluster.directory()),
    })?;

    for line in io::stdin().lines().map_while(Result::ok).filter(|line| !line.trim().is_empty()) {
        match execute(&mut cluster, &line) {
            Ok(()) => print(&json!({"ok": true}))?,
            Err(error) => print(&json!({"ok": false, "error": error.to_string()}))?,
        }
    }

    // Crashed nodes are reported with their logs, which are about to be deleted and may be the only explanation of a
    // failed test.
    cluster.crashes().iter().for_each(|crash| warn(&crash.to_string()));
    Ok(())
}

fn warn(message: &str) {
    // The terminal may have been closed.
    let _ = writeln!(io::stderr(), "ottla: {message}");
}

fn execute(cluster: &mut Cluster, line: &str) -> Result<(), EphemeralError> {
    let unknown = || EphemeralError::UnknownCommand(line.trim().to_owned());
    let (verb, id) = line.trim().split_once(char::is_whitespace).ok_or_else(unknown)?;
    let id = id.trim().parse().map_err(|_| unknown())?;
    match verb {
        "kill" => cluster.kill(id),
        "pause" => cluster.pause(id),
        "resume" => cluster.resume(id),
        "restart" => cluster.restart(id),
        _ => Err(unknown()),
    }
}

fn print(value: &impl Serialize) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(value)?)
}
