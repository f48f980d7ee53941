//! A node's validated startup configuration, from `server.properties`.
//!
//! The checks, their order and their messages match `KafkaConfig`. Invariant: a `NodeConfig` has at least one
//! listener per role, and every listener has a security protocol.

use super::definition::Values;
use super::error::ConfigError;
use super::listener::{self, HostPort, Listener, ProtocolMap, Voter};
use super::precedence::Layers;
use super::properties::Properties;
use super::tables::{BROKER, BrokerConfig};
use super::value::{Value, trim};
use super::zookeeper;
use crate::ids::NodeId;

mod rules;
#[cfg(test)]
mod tests;

/// The data directory of a node without a configuration.
pub const DATA: &str = "./ottla-data";

/// A node's startup configuration.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The typed broker configs.
    pub broker: BrokerConfig,
    /// `node.id`.
    pub node_id: NodeId,
    /// `process.roles`.
    pub roles: Roles,
    /// Every listener to bind, in the order of `listeners`.
    pub listeners: Vec<Listener>,
    /// `advertised.listeners`. If `None`, each client is given the address that it connected to.
    pub advertised_listeners: Option<Vec<Listener>>,
    /// The advertised controller listeners.
    pub advertised_controllers: Vec<Listener>,
    /// The host name advertised to other nodes if the listener configs give none. `localhost` unless the
    /// caller sets it.
    pub host_name: String,
    /// The upper-case name of the inter-broker listener.
    pub inter_broker_listener: String,
    /// `controller.listener.names`, in upper case. Brokers connect to the first.
    pub controller_listener_names: Vec<String>,
    /// `controller.quorum.voters`.
    pub voters: Vec<Voter>,
    /// `controller.quorum.bootstrap.servers`.
    pub bootstrap_servers: Vec<HostPort>,
    /// `log.dirs`, or `log.dir` when that is not set. Not empty.
    pub log_dirs: Vec<String>,
    /// `metadata.log.dir`, or the first of `log_dirs`.
    pub metadata_log_dir: String,
    /// `max.connections.per.ip.overrides`: host or address, and its limit.
    pub connections_per_ip_overrides: Vec<(String, i32)>,
    /// The unparsed configs, for topic defaults and DescribeConfigs. Dynamic configs are added later.
    pub layers: Layers,
}

/// `process.roles`; at least one is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Stores and serves records.
    pub broker: bool,
    /// Votes in the metadata quorum.
    pub controller: bool,
}

impl NodeConfig {
    /// Parses and validates the properties.
    ///
    /// # Errors
    /// The first error. Its message names the config and its value.
    pub fn parse(mut properties: Properties) -> Result<Self, ConfigError> {
        sync_node_and_broker_id(&mut properties)?;
        let values = BROKER.parse(&properties)?;
        let broker = BrokerConfig::of(&values);
        let roles = Roles {
            broker: broker.process_roles.iter().any(|role| role == "broker"),
            controller: broker.process_roles.iter().any(|role| role == "controller"),
        };

        // The last argument of `listeners` demands distinct ports. Bound listeners need them, and advertised ones do
        // not.
        let protocols = effective_protocols(&broker, &properties)?;
        let listeners = listener::listeners(&broker.listeners, &protocols, true)?;

        // Advertised listeners are kept apart by whom they serve: controllers or brokers.
        let advertised = broker.advertised_listeners.as_ref();
        let advertised =
            advertised.map(|entries| listener::listeners(entries, &protocols, false)).transpose()?;
        let controller_listener_names: Vec<String> =
            broker.controller_listener_names.iter().map(|name| name.to_uppercase()).collect();
        let is_controller = |listener: &Listener| controller_listener_names.contains(&listener.name);
        let (advertised_controllers, advertised) = match advertised {
            None => (Vec::new(), None),
            Some(all) => {
                let (controllers, brokers) = all.into_iter().partition(is_controller);
                (controllers, Some(brokers))
            }
        };

        let log_dirs = broker.log_dirs.clone().unwrap_or_else(|| broker.log_dir.clone());
        let metadata_log_dir = broker.metadata_log_dir.clone().filter(|dir| !dir.is_empty());
        let node = Self {
            node_id: NodeId(broker.node_id),
            roles,
            listeners,
            advertised_listeners: advertised,
            advertised_controllers,
            host_name: "localhost".to_owned(),
            inter_broker_listener: rules::inter_broker_listener(&broker, &properties, &protocols)?,
            controller_listener_names,
            voters: parse_entries(&broker.controller_quorum_voters, listener::voter)?,
            bootstrap_servers: parse_entries(
                &broker.controller_quorum_bootstrap_servers,
                listener::host_port,
            )?,
            metadata_log_dir: metadata_log_dir.unwrap_or_else(|| log_dirs[0].clone()),
            log_dirs,
            connections_per_ip_overrides: connection_overrides(&broker.max_connections_per_ip_overrides)?,
            layers: Layers::of_static(properties),
            broker,
        };

        rules::check(&node, &values, &protocols)?;
        // The broker's defaults must also make a valid topic config.
        node.layers.topic_config(&Properties::new())?;
        Ok(node)
    }

    /// Adds single-node defaults if `process.roles` is not set. Also returns a notice if ZooKeeper-era settings were
    /// replaced.
    pub fn complete(mut given: Properties) -> (Properties, Option<String>) {
        if given.contains_key("process.roles") {
            return (given, None);
        }
        let replaced = zookeeper::replace_old(&mut given);
        (Self::without_file(DATA, given), replaced)
    }

    /// Returns the defaults of a local single node with both roles and data in `log_dir`, overridden by
    /// `given`. If `given` has only client listeners, the default controller listener is kept.
    pub fn without_file(log_dir: &str, mut given: Properties) -> Properties {
        // The controller listens on 9093, unless a client listener already has that port.
        let listeners = given.get("listeners").map(|listeners| listeners.to_uppercase()).unwrap_or_default();
        let is_port_taken = !listeners.contains("CONTROLLER:") && listeners.contains(":9093");
        let address = if is_port_taken { "127.0.0.1:9094" } else { "127.0.0.1:9093" };
        let controller = format!("CONTROLLER://{address}");

        complete_secured_listeners(&listeners, &mut given);
        for (name, entry) in
            [("listeners", controller.as_str()), ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT")]
        {
            if let Some(entries) = given.get_mut(name)
                && !entries.to_uppercase().contains("CONTROLLER:")
            {
                *entries = format!("{entries},{entry}");
            }
        }

        // `broker.id` and `log.dir` also set their synonyms, `node.id` and `log.dirs`.
        let id = given.get("broker.id").map_or("1", |id| id).to_owned();
        let log_dir = given.get("log.dir").map_or(log_dir, |dir| dir).to_owned();
        let defaults = [
            ("process.roles", "broker,controller"),
            ("node.id", &id),
            ("listeners", &format!("PLAINTEXT://127.0.0.1:9092,{controller}")),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.bootstrap.servers", address),
            // A development node usually has one consumer, so do not delay the first rebalance.
            ("group.initial.rebalance.delay.ms", "0"),
            ("offsets.topic.replication.factor", "1"),
            ("transaction.state.log.replication.factor", "1"),
            ("transaction.state.log.min.isr", "1"),
            ("share.coordinator.state.topic.replication.factor", "1"),
            ("share.coordinator.state.topic.min.isr", "1"),
            ("log.dirs", &log_dir),
        ];
        for (name, value) in defaults {
            given.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        given
    }

    /// The listeners for clients and other brokers.
    pub fn broker_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter(|listener| !self.is_controller_listener(&listener.name))
    }

    /// The listeners of the metadata quorum.
    pub fn controller_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter(|listener| self.is_controller_listener(&listener.name))
    }

    /// Returns the advertised controller listeners, each with a host. The one that brokers connect to is
    /// first.
    pub fn advertised_controller_listeners(&self) -> Vec<Listener> {
        let advertised_listener = |name: &String| {
            let own = self.controller_listeners().find(|listener| listener.name == *name)?;
            let advertised = self.advertised_controllers.iter().find(|listener| listener.name == *name);
            let listener = advertised.unwrap_or(own);
            let host = Some(listener.named_host().unwrap_or(&self.host_name).to_owned());
            Some(Listener { host, ..listener.clone() })
        };
        self.controller_listener_names.iter().filter_map(advertised_listener).collect()
    }

    /// Returns whether [`NodeConfig::host_name`] is advertised to other nodes.
    pub fn needs_host_name(&self) -> bool {
        self.listeners.iter().any(|own| {
            let mut all_advertised =
                self.advertised_listeners.iter().flatten().chain(&self.advertised_controllers);
            all_advertised
                .find(|advertised| advertised.name == own.name)
                .unwrap_or(own)
                .named_host()
                .is_none()
        })
    }

    /// Returns the security protocol of a listener name, which need not be one of this node's listeners.
    pub fn protocol_of(&self, listener: &str) -> Option<super::SecurityProtocol> {
        effective_protocols(&self.broker, &self.layers.static_broker).ok()?.get(listener)
    }

    /// Whether a listener is one of `controller.listener.names`.
    pub fn is_controller_listener(&self, name: &str) -> bool {
        self.controller_listener_names.iter().any(|other| other == name)
    }

    /// Returns startup warnings for names that are unknown to Kafka and for quoted values.
    pub fn warnings(&self) -> Vec<String> {
        let given = &self.layers.static_broker;
        let quoted = given
            .iter()
            .filter(|(_, value)| value.len() > 1 && value.starts_with('"') && value.ends_with('"'));
        let quoted = quoted.map(|(name, value)| {
            let value = if BROKER.get(name).is_none_or(|definition| definition.sensitive()) {
                "[hidden]"
            } else {
                value
            };
            format!("{name}={value}: the quotes are part of the value")
        });

        // The settings of tiered storage have their own parser, which warns about them.
        let prefixes = [
            &self.broker.remote_log_storage_manager_impl_prefix,
            &self.broker.remote_log_metadata_manager_impl_prefix,
        ];
        let names = given.keys().filter(|name| !prefixes.iter().any(|prefix| name.starts_with(*prefix)));
        names.filter_map(|name| rules::warning(name)).chain(quoted).collect()
    }

    /// Returns the configs that are set but not implemented, for a startup warning.
    pub fn set_without_effect(&self) -> Vec<&str> {
        let built = |name: &str| BROKER.get(name).is_none_or(|definition| definition.built);
        self.layers.static_broker.keys().map(String::as_str).filter(|name| !built(name)).collect()
    }
}

/// Makes `broker.id` and its newer name `node.id` default to each other.
fn sync_node_and_broker_id(properties: &mut Properties) -> Result<(), ConfigError> {
    match (properties.get("node.id").cloned(), properties.get("broker.id").cloned()) {
        (Some(node), Some(broker)) if trim(&node) != trim(&broker) => {
            return Err(ConfigError::Rule("You must set `node.id` to the same value as `broker.id`.".into()));
        }
        (Some(id), None) => drop(properties.insert("broker.id".into(), id)),
        (None, Some(id)) => drop(properties.insert("node.id".into(), id)),
        _ => {}
    }
    Ok(())
}

/// Adds the settings that a single node needs if its `listeners` (in upper case) are not the usual PLAINTEXT one. Such
/// a node has no other node to talk to, so the user should not have to configure inter-broker traffic.
fn complete_secured_listeners(listeners: &str, given: &mut Properties) {
    const PROTOCOL_MAP: &str = "listener.security.protocol.map";
    const INTER_BROKER: [&str; 2] = ["inter.broker.listener.name", "security.inter.broker.protocol"];
    let names: Vec<_> =
        listeners.split(',').filter_map(|entry| Some(trim(entry.split_once("://")?.0))).collect();
    if names.contains(&"CONTROLLER") || given.contains_key("controller.listener.names") {
        return;
    }

    // Listeners that are named after a security protocol use that protocol.
    if names.iter().any(|name| SECURED_PROTOCOLS.contains(name)) && !given.contains_key(PROTOCOL_MAP) {
        let by_own_name = SECURED_PROTOCOLS.iter().chain(&["PLAINTEXT"]).map(|name| format!("{name}:{name}"));
        given.insert(PROTOCOL_MAP.to_owned(), by_own_name.collect::<Vec<_>>().join(","));
    }

    // Without a PLAINTEXT listener, the first listener and its first SASL mechanism serve inter-broker traffic.
    let Some(first) = names.first() else { return };
    if names.contains(&"PLAINTEXT") || INTER_BROKER.iter().any(|name| given.contains_key(*name)) {
        return;
    }

    given.insert(INTER_BROKER[0].to_owned(), (*first).to_owned());
    let of_listener = format!("listener.name.{}.sasl.enabled.mechanisms", first.to_lowercase());
    let mechanisms = given.get(&of_listener).or(given.get("sasl.enabled.mechanisms"));
    if let Some(mechanism) =
        mechanisms.and_then(|list| list.split(',').next()).map(|name| trim(name).to_owned())
    {
        given.entry("sasl.mechanism.inter.broker.protocol".to_owned()).or_insert(mechanism);
    }
}

const SECURED_PROTOCOLS: [&str; 3] = ["SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// Returns the protocol map. If it is not configured and no listener name mentions SSL or SASL, controller
/// listeners default to PLAINTEXT.
fn effective_protocols(broker: &BrokerConfig, properties: &Properties) -> Result<ProtocolMap, ConfigError> {
    let mut map = ProtocolMap::parse(&broker.listener_security_protocol_map)?;
    let secured = |name: &str| SECURED_PROTOCOLS.contains(&name.to_uppercase().as_str());
    let names = || broker.controller_listener_names.iter().map(String::as_str);
    let listeners = broker.listeners.iter().map(|entry| entry.split("://").next().unwrap_or_default());
    if !properties.contains_key("listener.security.protocol.map") && !names().chain(listeners).any(secured) {
        names().for_each(|name| map.add_plaintext(name));
    }
    Ok(map)
}

/// Reads `max.connections.per.ip.overrides`: host or address, and its limit.
///
/// # Errors
/// If an entry is not `HOST:CONNECTIONS`.
pub fn connection_overrides(text: &str) -> Result<Vec<(String, i32)>, ConfigError> {
    let entry = |entry: &str| {
        let (host, limit) = entry.rsplit_once(':')?;
        Some((trim(host).to_owned(), trim(limit).parse().ok()?))
    };
    let entries = text.split(',').map(trim).filter(|entry| !entry.is_empty());
    entries
        .map(|text| {
            entry(text).filter(|(host, _)| !host.is_empty() && !host.contains(' ')).ok_or_else(|| {
                let why = "expected HOST:CONNECTIONS entries";
                ConfigError::invalid("max.connections.per.ip.overrides", text, why)
            })
        })
        .collect()
}

fn parse_entries<T>(
    entries: &[String],
    read: impl Fn(&str) -> Result<T, ConfigError>,
) -> Result<Vec<T>, ConfigError> {
    entries.iter().map(|entry| read(entry)).collect()
}

impl Values {
    /// Returns the value of an integer config that has no struct field.
    fn integer(&self, name: &str) -> Option<i64> {
        BROKER.index(name).and_then(|index| self.at(index).integer())
    }

    /// Returns the entries of a list config that has no struct field.
    fn list(&self, name: &str) -> &[String] {
        match BROKER.index(name).map(|index| self.at(index)) {
            Some(Value::List(entries)) => entries,
            _ => &[],
        }
    }
}
