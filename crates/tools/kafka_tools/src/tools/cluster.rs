//! `kafka-cluster`: prints the cluster id, lists endpoints and unregisters nodes.

use base::ids::NodeId;
use client::admin::Endpoint;

use super::Tool;
use crate::bootstrap_check::connect_to_brokers_or_controllers;
use crate::configuration::{BOOTSTRAP, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Result, failed};
use crate::flags::commands::Command;
use crate::flags::{Arguments, Flag, Flags, letter, required, switch, value};

const SERVER: Flag = letter('b', BOOTSTRAP);
const CONTROLLER: Flag = letter('C', BOOTSTRAP_CONTROLLER);
const CONFIG: Flag = letter('c', COMMAND_CONFIG);
const FENCED: Flag = switch("include-fenced-brokers", "Include brokers that are registered but fenced.");

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-cluster",
    about: "Shows the id and the nodes of a cluster, and unregisters nodes.",
    flags: Flags::by_command(&[
        Command {
            name: "cluster-id",
            about: "Shows the cluster id.",
            flags: &[SERVER, CONTROLLER, CONFIG],
            exclusive: &[],
        },
        Command {
            name: "unregister",
            about: "Unregisters a broker.",
            flags: &[SERVER, CONTROLLER, CONFIG, required(letter('i', value("id", "ID", "The broker id.")))],
            exclusive: &[],
        },
        Command {
            name: "unregister-controller",
            about: "Unregisters a controller.",
            flags: &[
                SERVER,
                CONTROLLER,
                CONFIG,
                required(letter('i', value("id", "ID", "The controller id."))),
            ],
            exclusive: &[],
        },
        Command {
            name: "api-versions",
            about: "Shows the API versions of the brokers or controllers.",
            flags: &[SERVER, CONTROLLER, CONFIG],
            exclusive: &[],
        },
        Command {
            name: "list-endpoints",
            about: "Lists the endpoints of the brokers or controllers.",
            flags: &[SERVER, CONTROLLER, CONFIG, FENCED],
            exclusive: &[],
        },
    ]),
    run,
};

/// Runs a subcommand, and prints its result.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let (of_controllers, with_fenced) = (arguments.has(CONTROLLER.name), arguments.has(FENCED.name));
    if of_controllers && with_fenced {
        return failed(
            "The option --include-fenced-brokers is only supported with --bootstrap-server option",
        );
    }

    let unregistered = arguments.parsed("id")?.map(NodeId);
    let options = client_options(arguments, console)?;

    let lines = block_on(async {
        let admin = connect_to_brokers_or_controllers(arguments, options, console).await?;
        Ok(match (arguments.command.as_deref(), unregistered) {
            (Some("unregister-controller"), Some(id)) => {
                admin.unregister_controller(id).await?;
                vec![format!("Controller {id} is no longer registered.")]
            }

            // Only the commands that unregister a node take `--id`, so this is `unregister`.
            (_, Some(id)) => {
                admin.unregister_broker(id).await?;
                vec![format!("Broker {id} is no longer registered.")]
            }
            (Some("api-versions"), _) => {
                // The `false` leaves out fenced brokers.
                for Endpoint { node, .. } in admin.list_endpoints(false).await? {
                    super::broker_api_versions::print(console, &node, admin.api_versions(node.id).await);
                }
                Vec::new()
            }
            (Some("cluster-id"), _) => {
                vec![format!("Cluster ID: {}", admin.describe_cluster().await?.cluster_id)]
            }

            // The remaining command is `list-endpoints`.
            _ => table(&admin.list_endpoints(with_fenced).await?, of_controllers),
        })
    })?;
    lines.iter().for_each(|line| console.line(format_args!("{line}")));
    Ok(())
}

/// Formats the endpoints as a table. The table of controllers has no column STATE.
fn table(endpoints: &[Endpoint], of_controllers: bool) -> Vec<String> {
    let hosts = endpoints.iter().map(|endpoint| endpoint.node.host.len()).max().unwrap_or(100);
    let racks =
        endpoints.iter().filter_map(|endpoint| Some(endpoint.node.rack.as_ref()?.len())).max().unwrap_or(10);
    let row = |[id, host, port, rack, state, kind]: [&str; 6]| {
        let state = if of_controllers { String::new() } else { format!("{state:<10} ") };
        format!("{id:<10} {host:<hosts$} {port:<10} {rack:<racks$} {state}{kind:<15}")
    };

    let kind = if of_controllers { "controller" } else { "broker" };
    let rows = endpoints.iter().map(|Endpoint { node, is_fenced }| {
        let rack = node.rack.as_deref().unwrap_or("null");
        let state = if *is_fenced { "fenced" } else { "unfenced" };
        row([&node.id.to_string(), &node.host, &node.port.to_string(), rack, state, kind])
    });
    [row(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"])].into_iter().chain(rows).collect()
}
