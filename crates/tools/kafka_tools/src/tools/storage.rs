//! `kafka-storage`: formats, inspects, verifies and repairs log directories.

pub(super) mod features;
mod format;
mod info;
mod quorum;
mod repair;
mod verify;

use std::path::PathBuf;

use base::config::{NodeConfig, properties};
use base::ids::NodeId;
use base::uuid::Uuid;
use metadata::format::draw_id;

use super::{SystemRandom, Tool};
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::commands::Command;
use crate::flags::{Arguments, Flag, Flags, letter, required, switch, value};

const CONFIG: Flag = letter('c', value("config", "CONFIG", "The node's server.properties."));
const CLUSTER_ID: Flag =
    letter('t', value("cluster-id", "CLUSTER_ID", "The cluster id; random-uuid generates one."));
const DIRECTORY: Flag =
    value("directory", "DIR", "This log directory, instead of those of --config; may be repeated.");

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-storage",
    about: "Formats or inspects the storage directories of a node.",
    flags: Flags::by_command(&[
        Command {
            name: "info",
            about: "Describes the storage directories of a node.",
            flags: &[required(CONFIG)],
            exclusive: &[],
        },
        FORMAT,
        Command {
            name: "version-mapping",
            about: "Shows the level that each feature has in a new cluster of a release.",
            flags: &[letter(
                'r',
                value("release-version", "RELEASE_VERSION", "The release; the latest stable one by default."),
            )],
            exclusive: &[],
        },
        Command {
            name: "feature-dependencies",
            about: "Shows the dependencies of feature levels on other features.",
            flags: &[letter(
                'f',
                required(value("feature", "FEATURE", "A feature's level, as NAME=LEVEL; may be repeated.")),
            )],
            exclusive: &[],
        },
        Command { name: "random-uuid", about: "Prints a random id.", flags: &[], exclusive: &[] },
        Command {
            name: "verify",
            about: "Checks every batch, index and checkpoint of the directories; changes nothing.",
            flags: &[CONFIG, DIRECTORY],
            exclusive: &[],
        },
        REPAIR,
        Command {
            name: "recover-quorum",
            about: "Rebuilds the metadata quorum on a stopped controller, from one surviving metadata log.",
            flags: &[
                required(CONFIG),
                value("from", "DIR", "Use the metadata log in this log directory of another node."),
                switch("execute", "Rebuild the quorum. Without it, the metadata log is only described."),
            ],
            exclusive: &[],
        },
        Command {
            name: "rejoin-quorum",
            about: "Lets a halted node start again, once the quorum is rebuilt. It keeps its metadata log.",
            flags: &[required(CONFIG)],
            exclusive: &[],
        },
        Command {
            name: "reset-metadata",
            about: "Quarantines a stopped node's metadata log, so that the node fetches the quorum's.",
            flags: &[
                required(CONFIG),
                switch("execute", "Quarantine the metadata log. Without it, the log is only described."),
                switch(
                    "accept-data-loss",
                    "Also quarantine a readable log, which may be newer than the quorum's.",
                ),
            ],
            exclusive: &[],
        },
    ]),
    run,
};

const FORMAT: Command = Command {
    name: "format",
    about: "Formats the storage directories of a node for a cluster.",
    flags: &[
        required(CONFIG),
        required(CLUSTER_ID),
        letter(
            'S',
            value(
                "add-scram",
                "ADD_SCRAM",
                "An initial user, as 'SCRAM-SHA-512=[name=alice,password=secret]'; may be repeated.",
            ),
        ),
        letter(
            'g',
            switch("ignore-formatted", "Skip directories that are already formatted instead of failing."),
        ),
        letter('r', value("release-version", "RELEASE_VERSION", "The level of metadata.version, by name.")),
        letter('f', value("feature", "FEATURE", "A feature's level, as NAME=LEVEL; may be repeated.")),
        letter('s', switch("standalone", "This node is the first and only voter.")),
        letter(
            'N',
            switch(
                "no-initial-controllers",
                "Format without an initial voter set; the voters are defined elsewhere.",
            ),
        ),
        letter(
            'I',
            value(
                "initial-controllers",
                "INITIAL_CONTROLLERS",
                "The initial voters, as comma-separated ID@HOST:PORT:DIRECTORY.",
            ),
        ),
    ],
    exclusive: &["standalone", "no-initial-controllers", "initial-controllers"],
};

const REPAIR: Command = Command {
    name: "repair",
    about: "Shows or applies repairs for the problems that verify finds.",
    flags: &[
        CONFIG,
        DIRECTORY,
        switch("execute", "Apply the repairs, and back up everything that is changed."),
        value("keep", "DIR", "The backup directory; by default a new directory next to the log directory."),
        CLUSTER_ID,
        value("node-id", "ID", "The node id, if meta.properties does not provide it."),
        value("directory-id", "ID", "The directory id, if meta.properties does not provide it."),
        value("topic-id", "NAME=ID", "The id of a topic; may be repeated."),
    ],
    exclusive: &[],
};

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    match arguments.command.as_deref() {
        Some("info") => info::run(&config(arguments)?, console),
        Some("format") => format::run(arguments, &config(arguments)?, console),
        Some("version-mapping") => features::version_mapping(arguments.get("release-version"), console),
        Some("feature-dependencies") => features::dependencies(arguments.each("feature"), console),
        Some("verify") => verify::run(&to_verify(arguments)?.0, console),
        Some("repair") => {
            let (directories, node_id) = to_verify(arguments)?;
            repair::run(&directories, node_id, arguments, console)
        }
        Some("recover-quorum") => quorum::recover(arguments, &config(arguments)?, console),
        Some("rejoin-quorum") => quorum::rejoin(&config(arguments)?, console),
        Some("reset-metadata") => quorum::reset(arguments, &config(arguments)?, console),
        _ => {
            let id: Uuid = draw_id(&mut SystemRandom);
            console.line(format_args!("{id}"));
            Ok(())
        }
    }
}

fn config(arguments: &Arguments) -> Result<NodeConfig> {
    let Some(file) = arguments.get("config") else {
        return failed("Specify the directories with --config or --directory.");
    };
    let bytes =
        std::fs::read(file).map_err(|error| Failure::Error(format!("{file} cannot be read: {error}")))?;
    let given = properties::read(&bytes).map_err(|error| Failure::Error(format!("{file}: {error}")))?;
    let parsed = NodeConfig::parse(
        NodeConfig::complete(security::config_providers::resolve_file(&given, net::system::SYSTEM)?).0,
    );
    parsed.map_err(|error| Failure::Error(format!("{file}: {error}")))
}

/// Returns the log directories and the metadata directory of a node, without duplicates.
fn directories(config: &NodeConfig) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> = config.log_dirs.iter().map(PathBuf::from).collect();
    all.push(PathBuf::from(&config.metadata_log_dir));
    all.sort();
    all.dedup();
    all
}

/// Returns the selected directories, and the node id if a configuration was given.
fn to_verify(arguments: &Arguments) -> Result<(Vec<PathBuf>, Option<NodeId>)> {
    let given: Vec<PathBuf> = arguments.each("directory").map(PathBuf::from).collect();
    if !given.is_empty() && !arguments.has("config") {
        return Ok((given, None));
    }
    let config = config(arguments)?;
    Ok((if given.is_empty() { directories(&config) } else { given }, Some(config.node_id)))
}
