//! One consistent set of keys and credentials: those of each listener, and those for connections to other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::config::{Listener, NodeConfig, SecurityProtocol};
use base::time::WallTime;
use net::outgoing_handshake::Connector;
use net::peer::Route;
use security::sasl::jwt::Validator;
use security::sasl::{ClientCredentials, Mechanism, Server};
use security::tls::ServerTls;
use security::{Environment, Error, Result, Settings};

const CLIENT_AUTH: &str = "ssl.client.auth";

/// A consistent snapshot of the node's keys and credentials.
pub struct Loaded {
    /// The TLS state of each listener, by name.
    pub tls: BTreeMap<String, ServerTls>,
    /// The SASL server of each listener, by name.
    pub sasl: BTreeMap<String, Arc<Server>>,
    /// Whether any connection of the node uses TLS or SASL.
    pub is_secured: bool,
    /// The faults that will make handshakes fail. A node still starts with them, but a reload must not add any.
    pub(super) problems: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The connector to other brokers. The error is kept, because a node that is only a controller needs no
    /// credentials for brokers.
    inter_broker: Result<Connector>,
    controller: Connector,
}

impl Loaded {
    /// Loads the TLS and SASL state of every listener, and the connectors to other brokers and to the controllers.
    /// `now` is the time at which certificates must be valid.
    pub(super) fn new(
        config: &NodeConfig,
        settings: &Settings,
        files: &dyn Environment,
        now: WallTime,
    ) -> Result<Self> {
        let controller = config.controller_listener_names.first().map_or("", String::as_str);
        let protocol_of = |listener| config.protocol_of(listener).unwrap_or(SecurityProtocol::Plaintext);
        let mut loaded = Self {
            tls: BTreeMap::new(),
            sasl: BTreeMap::new(),

            // The controller listener counts even if this node does not bind it, because a broker connects to it.
            // `add` accounts for the node's own listeners.
            is_secured: protocol_of(controller) != SecurityProtocol::Plaintext,
            problems: Vec::new(),
            warnings: Vec::new(),
            inter_broker: Ok(Connector::default()),
            controller: Connector::default(),
        };

        for listener in &config.listeners {
            loaded
                .add(listener, is_between_nodes(config, listener), settings, files, now)
                .map_err(|error| error.context(format_args!("listener {}", listener.name)))?;
        }

        let connector = |listener, setting: &str| {
            let credentials = || {
                let mechanism = Mechanism::parse(settings.get(setting).unwrap_or("GSSAPI"))?;

                // `start` returns `None` if the listener does not offer the mechanism.
                if loaded.sasl.get(listener).is_some_and(|server| server.start(mechanism.name()).is_none()) {
                    return Err(Error::Config(format!(
                        "{setting} is {}, which must be in sasl.enabled.mechanisms",
                        mechanism.name()
                    )));
                }
                ClientCredentials::of_node(settings, listener, mechanism, files)
                    .map_err(|error| error.context(setting))
            };
            Connector::new(protocol_of(listener), &settings.for_listener(listener), files, credentials)
                .map_err(|error| {
                    error.context(format_args!("connections to the listener {listener} of other nodes"))
                })
        };

        let inter_broker = connector(&config.inter_broker_listener, "sasl.mechanism.inter.broker.protocol");
        loaded.controller = connector(controller, "sasl.mechanism.controller.protocol")?;

        // A node that is only a controller needs no credentials for brokers, so it keeps that error instead of
        // failing.
        loaded.inter_broker = if config.roles.broker { Ok(inter_broker?) } else { inter_broker };
        Ok(loaded)
    }

    /// Loads the SASL server and the TLS state of one listener from the `node`'s settings. `is_between_nodes` says
    /// that other nodes connect to the listener, so that its certificate must pass the trust store. An expired or
    /// untrusted certificate is recorded in `problems`, and does not fail the load.
    fn add(
        &mut self,
        listener: &Listener,
        is_between_nodes: bool,
        node: &Settings,
        files: &dyn Environment,
        now: WallTime,
    ) -> Result<()> {
        let (name, protocol) = (&listener.name, listener.security_protocol);
        self.is_secured |= protocol != SecurityProtocol::Plaintext;

        // On a SASL listener only the listener's own `ssl.client.auth` counts, so the node-wide one is removed.
        let mut settings = node.clone();
        if protocol.has_sasl() {
            self.sasl.insert(name.clone(), Arc::new(Server::load(node, name, files)?));
            settings.retain(|name| name != CLIENT_AUTH);
        }
        if !protocol.has_tls() {
            return Ok(());
        }

        let settings = settings.for_listener(name);
        if settings.get(CLIENT_AUTH).is_none() && node.get(CLIENT_AUTH).is_some_and(|mode| mode != "none") {
            self.warnings.push(format!(
                "{CLIENT_AUTH} does not apply to a SASL_SSL listener; set listener.name.{}.{CLIENT_AUTH}",
                name.to_lowercase()
            ));
        }

        let tls = ServerTls::load(&settings, files)?;
        if tls.certificate.expires < now {
            self.problems.push(format!(
                "listener {name}: the certificate {} has expired; renew it",
                tls.certificate.subject
            ));
        } else if is_between_nodes && let Err(error) = tls.check_trusted(&settings, files, now) {
            // An unsupported signature algorithm does fail the load, because no change of the trust store could
            // correct it.
            if ServerTls::is_unsupported(&error) {
                return Err(error);
            }
            self.problems.push(format!("listener {name}: {error}"));
        }
        self.tls.insert(name.clone(), tls);
        Ok(())
    }

    /// Checks that this set can replace `previous`, and takes its signing keys.
    pub(super) fn succeed(&self, previous: &Self, settings: &Settings) -> Result<()> {
        if let Some(problem) = self.problems.iter().find(|problem| !previous.problems.contains(problem)) {
            return Err(Error::Config(problem.clone()));
        }
        for ((name, old), new) in previous.tls.iter().zip(self.tls.values()) {
            old.check_successor(new, &settings.for_listener(name))
                .map_err(|error| error.context(format_args!("listener {name}")))?;
        }
        for (old, new) in previous.sasl.values().zip(self.sasl.values()) {
            old.validator.iter().zip(&new.validator).for_each(|(old, new)| new.inherit_keys(old));
        }
        Ok(())
    }

    /// The token validators of all listeners.
    pub fn validators(&self) -> impl Iterator<Item = &Arc<Validator>> {
        self.sasl.values().filter_map(|server| server.validator.as_ref())
    }

    /// Returns what secures connections to other nodes.
    pub fn connector(&self, route: Route) -> Result<Connector> {
        match route {
            Route::Controller => Ok(self.controller.clone()),
            Route::InterBroker => self.inter_broker.clone(),
            _ => Ok(Connector::default()),
        }
    }
}

/// Whether this node connects to the same listener of other nodes.
pub fn is_between_nodes(config: &NodeConfig, listener: &Listener) -> bool {
    listener.name == config.inter_broker_listener
        || config.controller_listener_names.first() == Some(&listener.name)
}
