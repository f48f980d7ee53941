//! The defaults that the images add to a configuration.

use std::path::Path;

use base::config::{Properties, SecurityProtocol};
use quorum::Voter;

use super::{Files, list, listeners, set_default};

/// Derives `listeners` from `advertised.listeners`, and gives a node without roles a controller listener on a free port.
pub(super) fn add_listeners(given: &mut Properties, in_container: bool, is_bitnami: bool) {
    let has_roles = given.contains_key("process.roles");
    let advertised = listeners::entries(given, "advertised.listeners");
    let derived: Vec<_> = advertised.iter().map(|(name, port)| format!("{name}://0.0.0.0:{port}")).collect();
    if !derived.is_empty() {
        set_default(given, "listeners", &derived.join(","));
    } else if in_container && !has_roles {
        if !is_bitnami && !given.contains_key("listeners") {
            // For `docker run -p 9092:9092`, as in Apache's image.
            set_default(given, "advertised.listeners", "PLAINTEXT://localhost:9092");
        }
        set_default(given, "listeners", "PLAINTEXT://:9092");
    }

    // The inter-broker listener is PLAINTEXT by default. If there is no listener of that name and the user has chosen
    // no protocol, Bitnami's INTERNAL listener is taken.
    let names = listeners::names(given);
    if is_bitnami
        && names.iter().any(|name| name == "INTERNAL")
        && !names.contains(&listeners::inter_broker_name(given))
        && !given.contains_key("security.inter.broker.protocol")
    {
        set_default(given, "inter.broker.listener.name", "INTERNAL");
    }

    if has_roles || given.contains_key("listeners") {
        set_default(given, "controller.listener.names", "CONTROLLER");
    }

    // The rest adds a controller listener, if the user has set listeners but neither roles nor such a listener.
    if has_roles || !given.contains_key("listeners") || controller_port(given).is_some() {
        return;
    }

    let protocols = SecurityProtocol::ALL.map(|protocol| format!("{0}:{0}", protocol.name()));
    set_default(given, "listener.security.protocol.map", &protocols.join(","));
    let taken = listeners::entries(given, "listeners");
    let is_free = |port: &u16| taken.iter().all(|(_, taken)| taken.parse() != Ok(*port));
    let port = (9093..u16::MAX).find(is_free).unwrap_or_default();
    given.entry("listeners".to_owned()).or_default().push_str(&format!(",CONTROLLER://127.0.0.1:{port}"));
}

/// Advertises the host name for TLS listeners that name no host. The default, an IP address, is rarely in a certificate.
pub(super) fn add_tls_host(given: &mut Properties, host_name: &str) {
    let tls = listeners::with_protocol(given, SecurityProtocol::has_tls);
    let controllers = listeners::controller_names(given);
    let is_advertised = given.contains_key("advertised.listeners");

    let (mut entries, mut has_changed) = (Vec::new(), false);
    for entry in list(given, if is_advertised { "advertised.listeners" } else { "listeners" }) {
        let Some((name, address)) = entry.split_once("://") else { return };
        let name = name.to_uppercase();
        let port = ["0.0.0.0:", "[::]:", ":"].iter().find_map(|any| address.strip_prefix(any));
        match port {
            _ if !is_advertised && controllers.contains(&name) => {}
            Some(port) if tls.contains(&name) => {
                entries.push(format!("{name}://{host_name}:{port}"));
                has_changed = true;
            }
            Some(port) => entries.push(format!("{name}://:{port}")),
            None => entries.push(entry.to_owned()),
        }
    }

    if has_changed {
        given.insert("advertised.listeners".to_owned(), entries.join(","));
    }
}

/// Sets the quorum's bootstrap servers unless the user has named the controllers: the initial controllers, or else
/// this node.
pub(super) fn add_quorum(given: &mut Properties, initial_controllers: &[Voter]) {
    if given.contains_key("controller.quorum.voters") {
        return;
    }
    let endpoints = initial_controllers.iter().flat_map(|voter| &voter.endpoints);
    let mut servers: Vec<_> = endpoints
        .map(|endpoint| match endpoint.host.contains(':') {
            true => format!("[{}]:{}", endpoint.host, endpoint.port),
            false => format!("{}:{}", endpoint.host, endpoint.port),
        })
        .collect();

    if servers.is_empty() {
        servers.extend(controller_port(given).map(|port| format!("127.0.0.1:{port}")));
    }
    if !servers.is_empty() {
        set_default(given, "controller.quorum.bootstrap.servers", &servers.join(","));
    }
}

/// Gives internal topics one replica on a broker that is the only controller, and always under Bitnami's conventions.
pub(super) fn add_replication(given: &mut Properties, is_bitnami: bool) {
    let controllers = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
    let is_single_node =
        list(given, "process.roles").len() == 2 && controllers.iter().all(|key| list(given, key).len() <= 1);
    if !is_bitnami && !is_single_node {
        return;
    }

    set_default(given, "offsets.topic.replication.factor", "1");
    for topic in ["transaction.state.log", "share.coordinator.state.topic"] {
        let factor = format!("{topic}.replication.factor");
        set_default(given, &factor, "1");
        if is_bitnami || list(given, &factor) == ["1"] {
            set_default(given, &format!("{topic}.min.isr"), "1");
        }
    }
}

/// Stores data on the volume that is mounted, or else in the image's directory if that exists, or else where plain `ottla` does.
pub(super) fn add_log_dir(given: &mut Properties, is_bitnami: bool, files: &dyn Files) {
    const BITNAMI: &str = "/bitnami/kafka/data";
    const APACHE: &str = "/var/lib/kafka/data";
    if given.contains_key("log.dir") {
        return;
    }

    let mounts = files.read("/proc/self/mounts").unwrap_or_default();
    let mounts = String::from_utf8_lossy(&mounts);
    let is_mounted = |data: &str, volume: &str| {
        let mut points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        points.any(|point| point.starts_with(volume) && Path::new(data).starts_with(point))
    };

    let data = if is_mounted(BITNAMI, "/bitnami") {
        BITNAMI
    } else if is_mounted(APACHE, "/var/lib/kafka") {
        APACHE
    } else if is_bitnami && files.exists("/bitnami") {
        BITNAMI
    } else if files.exists(APACHE) {
        APACHE
    } else {
        base::config::node::DATA
    };
    set_default(given, "log.dirs", data);
}

fn controller_port(given: &Properties) -> Option<&str> {
    let controllers = listeners::controller_names(given);
    let mut entries = listeners::entries(given, "listeners").into_iter();
    entries.find(|(name, _)| controllers.contains(name)).map(|(_, port)| port)
}
