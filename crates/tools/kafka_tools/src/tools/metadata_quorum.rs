//! `kafka-metadata-quorum`: describes the KRaft quorum and its replication, and adds and removes voters.

use std::path::Path;

use base::config::properties;
use base::ids::{DirectoryId, NodeId};
use base::uuid::Uuid;
use client::Admin;
use client::admin::{QuorumDescription, QuorumEndpoint, QuorumReplica};

use super::Tool;
use super::table::tabbed;
use crate::bootstrap_check::connect_to_brokers_or_controllers;
use crate::configuration::{
    BOOTSTRAP, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG, block_on, client_options, read_properties,
};
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::commands::Command;
use crate::flags::{Arguments, Flag, Flags, letter, required, switch, value};
use crate::time::now_ms;

const DRY_RUN: Flag = switch("dry-run", "Show what would be done without doing it.");

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-metadata-quorum",
    about: "Describes the metadata quorum, adds voters to it and removes them.",
    flags: Flags::by_command(&[
        Command {
            name: "describe",
            about: "Shows the state of the quorum.",
            flags: &[
                BOOTSTRAP,
                BOOTSTRAP_CONTROLLER,
                COMMAND_CONFIG,
                switch("status", "A summary."),
                switch("replication", "The replication progress of each replica."),
                switch("human-readable", "Print timestamps as elapsed time."),
            ],
            exclusive: &[],
        },
        Command {
            name: "add-controller",
            about: "Adds a controller as a voter; --command-config names its server.properties.",
            flags: &[BOOTSTRAP, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG, DRY_RUN],
            exclusive: &[],
        },
        Command {
            name: "remove-controller",
            about: "Removes a controller from the voters.",
            flags: &[
                BOOTSTRAP,
                BOOTSTRAP_CONTROLLER,
                COMMAND_CONFIG,
                letter('i', required(value("controller-id", "CONTROLLER_ID", "The controller's node.id."))),
                letter(
                    'd',
                    required(value(
                        "controller-directory-id",
                        "CONTROLLER_DIRECTORY_ID",
                        "The controller's directory id.",
                    )),
                ),
                switch("unregister", "Also unregister the controller, once it is no longer a voter."),
                DRY_RUN,
            ],
            exclusive: &[],
        },
    ]),
    run,
};

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    match arguments.command.as_deref() {
        Some("add-controller") => add(arguments, console),
        Some("remove-controller") => remove(arguments, console),
        _ => describe(arguments, console),
    }
}

/// Prints the quorum's summary for `--status`, or a row for each replica for `--replication`.
fn describe(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let (status, replication) = (arguments.has("status"), arguments.has("replication"));
    let is_readable = arguments.has("human-readable");
    match (status, replication) {
        (true, true) => {
            return failed(
                "Only one of --status or --replication should be specified with describe sub-command",
            );
        }
        (false, false) => {
            return failed("One of --status or --replication must be specified with describe sub-command");
        }
        (true, false) if is_readable => {
            return failed("The option --human-readable is only supported along with --replication");
        }
        _ => {}
    }

    let options = client_options(arguments, console)?;
    let (quorum, cluster_id) = block_on(async {
        let admin: Admin = connect_to_brokers_or_controllers(arguments, options, console).await?;
        Ok((admin.describe_quorum().await?, admin.describe_cluster().await?.cluster_id))
    })?;

    if replication {
        let heads = [
            "NodeId",
            "DirectoryId",
            "LogEndOffset",
            "Lag",
            "LastFetchTimestamp",
            "LastCaughtUpTimestamp",
            "Status",
        ];
        let rows = rows(&quorum, is_readable.then(now_ms));
        tabbed(&heads, rows).iter().for_each(|line| console.line(format_args!("{line}")));
    } else {
        console.line(format_args!("{}", summary(&quorum, &cluster_id)));
    }
    Ok(())
}

/// Returns the rows of the leader, the other voters and the observers, in that order.
fn rows(quorum: &QuorumDescription, now_ms: Option<i64>) -> Vec<Vec<String>> {
    let end =
        quorum.voters.iter().find(|voter| voter.id == quorum.leader).map_or(0, |leader| leader.log_end.0);
    let time = |at: Option<i64>| match (now_ms, at) {
        (Some(now), Some(at)) => format!("{} ms ago", now - at),
        (_, at) => at.unwrap_or(-1).to_string(),
    };
    let row = |replica: &QuorumReplica, status: &str| {
        vec![
            replica.id.to_string(),
            replica.directory.to_string(),
            replica.log_end.to_string(),
            (end - replica.log_end.0).to_string(),
            time(replica.last_fetch_ms),
            time(replica.last_caught_up_ms),
            status.to_owned(),
        ]
    };

    let (leader, followers): (Vec<_>, Vec<_>) =
        quorum.voters.iter().partition(|voter| voter.id == quorum.leader);
    let leader = leader.into_iter().map(|voter| row(voter, "Leader"));
    let followers = followers.into_iter().map(|voter| row(voter, "Follower"));
    leader.chain(followers).chain(quorum.observers.iter().map(|observer| row(observer, "Observer"))).collect()
}

/// Formats the output of `--status`. The lag in time is -1 if it is unknown.
fn summary(quorum: &QuorumDescription, cluster_id: &str) -> String {
    let leader = quorum.voters.iter().find(|voter| voter.id == quorum.leader);
    let slowest = quorum.voters.iter().min_by_key(|voter| voter.log_end);
    let lag = leader.zip(slowest).map_or(0, |(leader, slowest)| leader.log_end.0 - slowest.log_end.0);
    // The lag in time is how much earlier than the leader the slowest voter was last caught up.
    let caught_up = |replica: Option<&QuorumReplica>| replica.and_then(|replica| replica.last_caught_up_ms);
    let lag_ms = match (caught_up(leader), caught_up(slowest)) {
        _ if lag == 0 => 0,
        (Some(leader), Some(follower)) => leader - follower,
        _ => -1,
    };

    let list = |replicas: &[QuorumReplica]| {
        let replicas: Vec<_> = replicas.iter().map(replica).collect();
        format!("[{}]", replicas.join(", "))
    };
    format!(
        "ClusterId:              {cluster_id}
LeaderId:               {}
LeaderEpoch:            {}
HighWatermark:          {}
MaxFollowerLag:         {lag}
MaxFollowerLagTimeMs:   {lag_ms}
CurrentVoters:          {}
CurrentObservers:       {}",
        quorum.leader,
        quorum.epoch,
        quorum.high_watermark,
        list(&quorum.voters),
        list(&quorum.observers)
    )
}

fn replica(replica: &QuorumReplica) -> String {
    let endpoints: Vec<_> =
        replica.endpoints.iter().map(|endpoint| format!("\"{}\"", address(endpoint))).collect();
    let directory = match replica.directory == DirectoryId::MIGRATING {
        true => String::new(),
        false => format!(", \"directoryId\": \"{}\"", replica.directory),
    };
    let endpoints = match endpoints.is_empty() {
        true => String::new(),
        false => format!(", \"endpoints\": [{}]", endpoints.join(", ")),
    };
    format!("{{\"id\": {}{directory}{endpoints}}}", replica.id)
}

fn address(endpoint: &QuorumEndpoint) -> String {
    let QuorumEndpoint { listener, host, port } = endpoint;
    match host.contains(':') {
        true => format!("{listener}://[{host}]:{port}"),
        false => format!("{listener}://{host}:{port}"),
    }
}

/// A controller's identity, from its `server.properties` and its metadata directory.
struct Controller {
    id: NodeId,
    directory: DirectoryId,
    endpoints: Vec<QuorumEndpoint>,
}

impl Controller {
    /// Reads a controller's id and endpoints from its properties file, and its directory id from its metadata
    /// directory.
    fn read(file: &str) -> Result<Self> {
        let given = read_properties(file)?;
        let get = |name: &str| {
            let value = given.iter().rev().find(|(known, _)| known == name).map(|(_, value)| value.trim());
            value.filter(|value| !value.is_empty())
        };
        let invalid_file = |what: &str| format!("{what} Is this a valid controller configuration file?");

        let Some(id) = get("node.id").and_then(|id| id.parse::<i32>().ok()) else {
            return failed(invalid_file("node.id not found in configuration file."));
        };
        if id < 0 {
            return failed(invalid_file("node.id was negative in configuration file."));
        }
        if !get("process.roles").unwrap_or_default().split(',').any(|role| role.trim() == "controller") {
            return failed(invalid_file("process.roles did not contain 'controller' in configuration file."));
        }

        let dirs = get("metadata.log.dir").or_else(|| get("log.dirs")).or_else(|| get("log.dir"));
        let Some(dir) = dirs.and_then(|dirs| dirs.split(',').next()) else {
            return failed(invalid_file("Neither metadata.log.dir nor log.dirs were found."));
        };

        let Some(names) = get("controller.listener.names") else {
            return failed(invalid_file("controller.listener.names was not found."));
        };

        // The advertised listeners come first, so that they win over a listener of the same name.
        let listeners = get("advertised.listeners").into_iter().chain(get("listeners"));
        let listeners: Vec<&str> = listeners.flat_map(|all| all.split(',')).map(str::trim).collect();
        let endpoint = |name: &str| {
            let found =
                listeners.iter().find_map(|listener| listener.strip_prefix(name)?.strip_prefix("://"));
            let (host, port) = found?.rsplit_once(':')?;
            let host = host.trim_start_matches('[').trim_end_matches(']');
            Some(QuorumEndpoint {
                listener: name.to_owned(),
                host: if host.is_empty() { "localhost" } else { host }.to_owned(),
                port: port.parse().ok()?,
            })
        };

        let mut endpoints = Vec::new();
        for name in names.split(',').map(str::trim) {
            match endpoint(name) {
                Some(endpoint) => endpoints.push(endpoint),
                None => {
                    return failed(format!("Cannot find information about controller listener name: {name}"));
                }
            }
        }
        Ok(Self { id: NodeId(id), directory: directory_of(Path::new(dir.trim()))?, endpoints })
    }
}

fn directory_of(dir: &Path) -> Result<DirectoryId> {
    let unreadable = || Failure::Error(format!("Unable to read meta.properties from {}", dir.display()));
    let bytes = std::fs::read(dir.join("meta.properties")).map_err(|_| unreadable())?;
    let meta = properties::read(&bytes).map_err(|_| unreadable())?;
    let id = meta.get("directory.id").and_then(|id| id.parse::<Uuid>().ok());
    id.map(DirectoryId).ok_or_else(|| Failure::Error(format!("No directory id found in {}", dir.display())))
}

fn add(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let Some(file) = arguments.get("command-config") else {
        return failed(
            "You must supply the configuration file of the controller you are adding when using add-controller.",
        );
    };
    let Controller { id, directory, endpoints } = Controller::read(file)?;

    let is_dry = arguments.has("dry-run");
    if !is_dry {
        let options = client_options(arguments, console)?;
        block_on(async {
            Ok(connect_to_brokers_or_controllers(arguments, options, console)
                .await?
                .add_voter(id, directory, &endpoints)
                .await?)
        })?;
    }

    let done = if is_dry { "DRY RUN of adding" } else { "Added" };
    let endpoints: Vec<_> = endpoints.iter().map(address).collect();
    let endpoints = endpoints.join(", ");
    console.line(format_args!(
        "{done} controller {id} with directory id {directory} and endpoints: {endpoints}"
    ));
    Ok(())
}

/// Removes a voter from the quorum, and with `--unregister` also removes its registration.
fn remove(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let id: i32 = arguments.parsed("controller-id")?.unwrap_or_default();
    if id < 0 {
        return failed(format!("Invalid negative --controller-id: {id}"));
    }
    let text = arguments.get("controller-directory-id").unwrap_or_default();
    let Ok(directory) = text.parse::<Uuid>() else {
        return failed(format!("Failed to parse --controller-directory-id: {text}"));
    };

    let is_dry = arguments.has("dry-run");
    if !is_dry {
        let options = client_options(arguments, console)?;
        let (id, directory) = (NodeId(id), DirectoryId(directory));
        block_on(async {
            Ok(connect_to_brokers_or_controllers(arguments, options, console)
                .await?
                .remove_voter(id, directory)
                .await?)
        })?;
    }

    let done = if is_dry { "DRY RUN of removing " } else { "Removed " };
    console.line(format_args!("{done} KRaft controller {id} with directory id {directory}"));

    if arguments.has("unregister") {
        if !is_dry {
            let options = client_options(arguments, console)?;
            block_on(async {
                let admin = connect_to_brokers_or_controllers(arguments, options, console).await?;
                // If the removed voter was the leader, the next one must be elected first.
                let unregistered =
                    admin.cluster().retry("unregistering", || admin.unregister_controller(NodeId(id))).await;
                unregistered.or_else(|error| {
                    failed(format!(
                        "Failed to unregister controller {id}: {error}. Retry with kafka-cluster unregister-controller --id {id}"
                    ))
                })
            })?;
        }
        let done = if is_dry { "DRY RUN of unregistering" } else { "Unregistered" };
        console.line(format_args!("{done} KRaft controller {id}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use base::ids::{LeaderEpoch, Offset};

    use super::*;

    fn quorum() -> QuorumDescription {
        let replica = |id, log_end, at, endpoints| QuorumReplica {
            id: NodeId(id),
            directory: DirectoryId(Uuid::from_u128(100 + id as u128)),
            log_end: Offset(log_end),
            last_fetch_ms: Some(at),
            last_caught_up_ms: Some(at),
            endpoints,
        };
        let endpoint = QuorumEndpoint { listener: "CONTROLLER".to_owned(), host: "a".to_owned(), port: 9093 };
        QuorumDescription {
            leader: NodeId(2),
            epoch: LeaderEpoch(7),
            high_watermark: Offset(50),
            voters: vec![replica(1, 45, 900, vec![endpoint]), replica(2, 50, 1000, Vec::new())],
            observers: vec![replica(9, 50, 1000, Vec::new())],
        }
    }

    #[test]
    fn the_summary_is_that_of_apache_kafka() {
        let expect = "\
ClusterId:              c
LeaderId:               2
LeaderEpoch:            7
HighWatermark:          50
MaxFollowerLag:         5
MaxFollowerLagTimeMs:   100
CurrentVoters:          [{\"id\": 1, \"directoryId\": \"AAAAAAAAAAAAAAAAAAAAZQ\", \"endpoints\": [\"CONTROLLER://a:9093\"]}, \
{\"id\": 2, \"directoryId\": \"AAAAAAAAAAAAAAAAAAAAZg\"}]
CurrentObservers:       [{\"id\": 9, \"directoryId\": \"AAAAAAAAAAAAAAAAAAAAbQ\"}]";
        assert_eq!(summary(&quorum(), "c"), expect);
        let mut configured = quorum();
        configured.voters[0].directory = DirectoryId::MIGRATING;
        let voters = r#"[{"id": 1, "endpoints": ["CONTROLLER://a:9093"]}, {"id": 2, "directoryId": "#;
        assert!(summary(&configured, "c").contains(voters), "voters of a configuration have no directories");
    }

    #[test]
    fn the_leader_stands_first_among_replicas() {
        let rows = rows(&quorum(), Some(1100));
        let rows: Vec<_> =
            rows.iter().map(|row| [&row[0], &row[3], &row[4], &row[6]].map(String::as_str)).collect();
        assert_eq!(
            rows,
            [
                ["2", "0", "100 ms ago", "Leader"],
                ["1", "5", "200 ms ago", "Follower"],
                ["9", "0", "100 ms ago", "Observer"]
            ]
        );
    }
}
