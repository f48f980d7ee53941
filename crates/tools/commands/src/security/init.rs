//! `ottla security init`: a [`Bundle`] with a complete configuration for each node.

use std::net::IpAddr;
use std::path::Path;

use base::config::properties;
use terminal::console::Console;
use terminal::failure::{Result, usage};
use terminal::flags::{Arguments, Flags, value};
use terminal::tool::Tool;

use super::bundle::{ADMIN_FILE, Bundle};
use crate::random::SystemRandom;

pub(super) const TOOL: Tool = Tool {
    name: "ottla security init",
    about: "Creates a CA, node certificates and configurations, an admin user and client files. Existing files are kept.",
    flags: Flags::allowing_no_arguments(&[
        value("dir", "String: directory", "Output directory (default: ottla-security)."),
        value(
            "node",
            "String: host,…",
            "The names of one node, the advertised one first; may be repeated (default: localhost).",
        ),
        value(
            "port",
            "Integer: port",
            "The port for clients; the next two are for other nodes (default: 9092).",
        ),
    ]),
    run,
};

/// Creates the missing files of the bundle, and prints how to start the nodes. Each `--node` lists the names of one
/// node, and the first is its address.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let arguments = arguments.or("node", "localhost,127.0.0.1,::1");
    let nodes: Vec<Vec<&str>> =
        arguments.each("node").map(|names| names.split(',').map(str::trim).collect()).collect();
    let is_host = |name: &&str| {
        name.parse::<IpAddr>().is_ok()
            || (!name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._*".contains(c)))
    };
    if let Some(word) = nodes
        .iter()
        .flatten()
        .copied()
        .find(|name| !is_host(name))
        .or(arguments.words.first().map(String::as_str))
    {
        return usage(format!(
            "Unexpected '{word}': --node takes host names or IP addresses, without a port."
        ));
    }

    // A node also listens on the next two ports.
    let port @ 1..=65533 = arguments.parsed("port")?.unwrap_or(9092_u16) else {
        return usage("--port must be between 1 and 65533.");
    };

    let dir = arguments.get("dir").unwrap_or("ottla-security");
    let bundle = Bundle::create(
        Path::new(dir),
        &nodes.iter().map(|names| address(names[0], port)).collect::<Vec<_>>().join(","),
    )?;

    // The first three nodes are the controllers. With fewer nodes, only the first is.
    let controllers = (1..)
        .zip(&nodes)
        .take(if nodes.len() < 3 { 1 } else { 3 })
        .map(|(id, names)| format!("{id}@{}", address(names[0], port + 1)));
    // The voters are stored in a file, so that nodes that a later run adds join the same quorum.
    let voters = bundle.file("voters", || Ok(controllers.collect::<Vec<_>>().join(",")))?;
    let cluster_id =
        bundle.file("cluster.id", || Ok(metadata::format::draw_id(&mut SystemRandom).to_string()))?;
    for (id, names) in (1..).zip(&nodes) {
        let security = bundle.node_settings(id, names)?;
        bundle.file(&format!("node-{id}.properties"), || {
            Ok(topology(id, names[0], port, &voters, nodes.len()) + "\n" + &security)
        })?;
    }

    console.line(format_args!(
        "The CA, certificates and the user admin are in {dir}. Keep ca.key and admin.* secret.\n"
    ));
    if nodes.len() > 1 {
        console.line(format_args!(
            "Copy ca.pem and node-N.* to {} on node N, and run there, with N for 1:",
            bundle.path("")
        ));
    }
    console.line(format_args!(
        "  ottla storage format --cluster-id {cluster_id} --config {dir}/node-1.properties"
    ));
    console.line(format_args!("  ottla server {dir}/node-1.properties\n"));
    console.line(format_args!("  ottla kafka-topics --command-config {dir}/{ADMIN_FILE} --list\n  kcat -F {dir}/admin.librdkafka.conf -L"));
    Ok(())
}

/// Returns a node's settings apart from security: its roles, listeners, directories and replication defaults.
fn topology(id: u16, host: &str, port: u16, voters: &str, nodes: usize) -> String {
    let is_controller = usize::from(id) <= voters.split(',').count();
    let listeners = |host: &str| {
        let all = [("CLIENT", port), ("INTERNAL", port + 2), ("CONTROLLER", port + 1)]
            .map(|(name, port)| format!("{name}://{}", address(host, port)));
        all[..if is_controller { 3 } else { 2 }].join(",")
    };
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let (replicas, in_sync) = (nodes.min(3).to_string(), if nodes < 3 { "1" } else { "2" });
    properties::write([
        ("node.id", id.to_string().as_str()),
        ("process.roles", if is_controller { "broker,controller" } else { "broker" }),
        ("listeners", &listeners(if is_local { host } else { "" })),
        ("advertised.listeners", &listeners(host)),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", voters),
        ("log.dirs", &format!("./ottla-data-{id}")),
        ("ottla.audit.log.file", &format!("./ottla-audit-{id}.jsonl")),
        ("default.replication.factor", &replicas),
        ("min.insync.replicas", in_sync),
        ("offsets.topic.replication.factor", &replicas),
        ("transaction.state.log.replication.factor", &replicas),
        ("transaction.state.log.min.isr", in_sync),
    ])
}

fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
