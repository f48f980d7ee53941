//! `ottla storage recover-quorum`, `rejoin-quorum` and `reset-metadata`: recovery after the metadata quorum has
//! lost its majority or gone back to an old state.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::config::NodeConfig;
use base::ids::Offset;
use base::time::{Now, WallTime};
use metadata::node::recovery::{StoredMetadata, Summary};
use quorum::Endpoint;
use storage::disk::Lock;
use storage::disk::os::OsDisk;

use super::verify::lock_directory;
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::Arguments;
use crate::time;

/// How many topics a summary names.
const TOPICS_SHOWN: usize = 5;

/// Describes the node's metadata log, or that of `--from`. With `--execute`, rebuilds the quorum from that log on this
/// node.
pub(super) fn recover(arguments: &Arguments, config: &NodeConfig, console: &mut Console) -> Result<()> {
    let own_dir = Path::new(&config.metadata_log_dir);
    let (_lock, own) = open(own_dir, config)?;
    let from = arguments.get("from").map(Path::new);
    let other = from.map(|dir| open(dir, config)).transpose()?;
    let source = other.as_ref().map_or(&own, |(_, other)| other);
    let summary = source.summary(now()).map_err(failure)?;
    describe(from.unwrap_or(own_dir), &summary, console);

    if !arguments.has("execute") {
        console
            .line(format_args!("Nothing was changed. With --execute, the quorum continues from this log."));
        return Ok(());
    }

    let node = config.node_id;
    if !config.roles.controller {
        return failed(format!(
            "Node {node} is not a controller. Copy its directory to a controller, and name it there with --from."
        ));
    }

    let endpoints = config.advertised_controller_listeners().into_iter().map(|listener| Endpoint {
        name: listener.name,
        host: listener.host.unwrap_or_default(),
        port: listener.port,
    });
    report_quarantine(own.rebuild(source, endpoints.collect(), now()).map_err(failure)?, console);

    // Static voters, those of `controller.quorum.voters`, remain. This node and half of their number, rounded down,
    // make a majority.
    match (summary.is_static, summary.voters.len() / 2) {
        (true, others @ 1..) => console.line(format_args!(
            "Start node {node} and exactly {others} of the other voters. Start the rest once the quorum has a leader."
        )),
        _ => console.line(format_args!("Node {node} is the only voter. Start it first.")),
    }
    Ok(())
}

pub(super) fn rejoin(config: &NodeConfig, console: &mut Console) -> Result<()> {
    let dir = Path::new(&config.metadata_log_dir);
    let (_lock, own) = open(dir, config)?;
    describe(dir, &own.summary(now()).map_err(failure)?, console);
    own.rejoin().map_err(failure)?;
    console.line(format_args!(
        "Node {} can start. It halts again if the quorum lacks metadata that it has.",
        config.node_id
    ));
    Ok(())
}

/// Describes the node's metadata log. With `--execute`, quarantines it, so that the node fetches the quorum's metadata
/// anew. A readable log that is not empty also needs `--accept-data-loss`.
pub(super) fn reset(arguments: &Arguments, config: &NodeConfig, console: &mut Console) -> Result<()> {
    let dir = Path::new(&config.metadata_log_dir);
    let (_lock, own) = open(dir, config)?;
    let summary = own.summary(now());
    match &summary {
        Ok(summary) => describe(dir, summary, console),
        Err(error) => console.line(format_args!("The metadata log cannot be loaded: {error}")),
    }

    if !arguments.has("execute") {
        console.line(format_args!("Nothing was changed. With --execute, this log is quarantined."));
        return Ok(());
    }
    if summary.is_ok_and(|summary| summary.log_end > Offset::ZERO) && !arguments.has("accept-data-loss") {
        return failed(
            "Nothing was changed. This log may be newer than the quorum's, and without it the node would follow \
             stale ISRs and lose acknowledged records. Rebuild the quorum with recover-quorum and then run \
             rejoin-quorum, or add --accept-data-loss.",
        );
    }

    report_quarantine(own.reset(now()).map_err(failure)?, console);
    console.line(format_args!("Node {} fetches the quorum's metadata at its next start.", config.node_id));
    if config.roles.controller {
        console.line(format_args!(
            "Start it only while the other controllers have a leader: with an empty log it would vote for a stale one."
        ));
    }
    Ok(())
}

fn open(dir: &Path, config: &NodeConfig) -> Result<(Option<Box<dyn Lock>>, StoredMetadata)> {
    let (lock, voters) = (lock_directory(dir, true)?, config.voters.iter().map(|voter| voter.id).collect());
    Ok((lock, StoredMetadata::new(Arc::new(OsDisk), dir, voters).map_err(failure)?))
}

fn describe(dir: &Path, summary: &Summary, console: &mut Console) {
    let Summary { last_epoch, log_end, topics, .. } = summary;
    let voters: Vec<_> = summary.voters.iter().map(ToString::to_string).collect();
    let more = if topics.len() > TOPICS_SHOWN { ", ..." } else { "" };
    let named = topics[..topics.len().min(TOPICS_SHOWN)].join(", ");
    console.line(format_args!("{}: epoch {last_epoch}, end offset {log_end}", dir.display()));
    if summary.committed > *log_end {
        console.line(format_args!(
            "Damaged: the log is unreadable from offset {log_end}, but {} was committed. Prefer another node's log.",
            summary.committed
        ));
    }
    console.line(format_args!("Voters: {}", voters.join(", ")));
    console.line(format_args!("Topics ({}): {named}{more}", topics.len()));
    if let Some(reason) = &summary.halt_reason {
        console.line(format_args!("Halted: {reason}"));
    }
}

fn report_quarantine(folder: Option<PathBuf>, console: &mut Console) {
    if let Some(folder) = folder {
        console.line(format_args!("The previous metadata log is kept in {}", folder.display()));
    }
}

fn now() -> Now {
    Now { wall: WallTime(time::now_ms()), ..Now::default() }
}

fn failure(error: metadata::Error) -> Failure {
    Failure::Error(error.to_string())
}
