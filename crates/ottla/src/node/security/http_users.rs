//! The node's own users and ACLs, for its HTTP ports.

use std::net::IpAddr;
use std::sync::Arc;

use base::config::{NodeConfig, Properties, SecurityProtocol};
use broker::access::Rights;
use broker::broker::Broker;
use http_server::{Caller, Credentials, Pending, Permissions, Users};
use net::system::SYSTEM;
use security::acl::{AclIndex, Operation, Policy, ResourceType};
use security::sasl::{ClientCredentials, Login, Mechanism};
use security::{Error, Principal, Result};
use serde_json::json;

use super::{NodeSecurity, relevant};
use crate::services::UserHost;

/// The listener name that audit events have for HTTP requests.
const HTTP: &str = "HTTP";

struct NodeUsers {
    broker: Arc<Broker>,
    security: Arc<NodeSecurity>,
    /// The listeners whose users may log in: those for clients, or a controller's own.
    listeners: Vec<String>,
    requires_login: bool,
}

struct NodePermissions {
    broker: Arc<Broker>,
    caller: Arc<broker::access::Caller>,
    rights: Rights,
}

impl NodeSecurity {
    fn user_listeners(&self) -> Vec<&base::config::Listener> {
        let config = &self.config;
        if config.roles.broker {
            config.broker_listeners().collect()
        } else {
            config.controller_listeners().collect()
        }
    }

    fn checks_certificates(&self, listener: &base::config::Listener) -> bool {
        let settings = relevant(&self.config.layers).for_listener(&listener.name);
        listener.security_protocol == SecurityProtocol::Ssl
            && settings.get("ssl.client.auth").is_some_and(|mode| !mode.eq_ignore_ascii_case("none"))
    }

    /// Returns the node's users and ACLs for an HTTP port, or `None` if the node has neither logins nor ACLs.
    pub fn http_users(self: &Arc<Self>, broker: &Arc<Broker>) -> Option<Arc<dyn UserHost>> {
        let listeners = self.user_listeners();
        let requires_login = listeners
            .iter()
            .any(|listener| listener.security_protocol.has_sasl() || self.checks_certificates(listener));
        let listeners = listeners.into_iter().map(|listener| listener.name.clone()).collect();
        (requires_login || broker.access().policy().is_some()).then(|| {
            Arc::new(NodeUsers { broker: broker.clone(), security: self.clone(), listeners, requires_login })
                as _
        })
    }

    pub(super) fn https_listener(&self) -> Option<&base::config::Listener> {
        self.user_listeners().into_iter().find(|listener| listener.security_protocol.has_tls())
    }

    /// Returns the default `ssl.*` settings of HTTPS ports, which are those of the first TLS listener. If that
    /// listener checks client certificates, HTTPS accepts them too.
    pub fn https_settings(&self) -> Properties {
        let Some(listener) = self.https_listener() else { return Properties::new() };
        let mut settings = relevant(&self.config.layers).for_listener(&listener.name);
        settings.retain(|name| name.starts_with("ssl."));
        settings
            .set("ssl.client.auth", if self.checks_certificates(listener) { "requested" } else { "none" });
        settings.properties().clone()
    }

    /// The listeners that have the certificate of [`Self::https_settings`], the inter-broker listener first.
    pub fn listeners_with_https_certificate(&self) -> Vec<&str> {
        let key_store = |listener: &base::config::Listener| {
            let mut settings = relevant(&self.config.layers).for_listener(&listener.name);
            settings.retain(|name| name.starts_with("ssl.keystore."));
            settings
        };

        let mut listeners = self.user_listeners();
        listeners.retain(|listener| listener.security_protocol.has_tls());
        let first = listeners.first().map(|listener| key_store(listener));
        listeners.retain(|listener| Some(key_store(listener)) == first);
        listeners.sort_by_key(|listener| listener.name != self.config.inter_broker_listener);
        listeners.into_iter().map(|listener| listener.name.as_str()).collect()
    }
}

/// Returns the settings with which a client connects to the inter-broker listener as this node does.
pub fn client_settings(config: &NodeConfig) -> Result<Properties> {
    let (node, listener) = (relevant(&config.layers), &config.inter_broker_listener);
    let protocol = config.protocol_of(listener).unwrap_or(SecurityProtocol::Plaintext);
    let mut settings = match protocol {
        SecurityProtocol::Plaintext => return Ok(Properties::new()),
        SecurityProtocol::Ssl => node.for_listener(listener),
        _ => {
            let mechanism =
                Mechanism::parse(node.get("sasl.mechanism.inter.broker.protocol").unwrap_or("GSSAPI"))?;
            ClientCredentials::settings_of_node(&node, listener, mechanism, SYSTEM)?
        }
    };

    settings.retain(|name| client::Security::is_setting(name) && name != "ssl.client.auth");
    settings.set("security.protocol", protocol.name());
    Ok(settings.properties().clone())
}

impl NodeUsers {
    fn verify(
        broker: &Broker,
        security: &NodeSecurity,
        listeners: &[String],
        credentials: &Credentials,
    ) -> Result<Login> {
        let loaded = security.current();
        let mut servers = listeners.iter().filter_map(|name| loaded.sasl.get(name));
        match credentials {
            Credentials::Basic(user, password)
                if servers.any(|server| server.accepts_password(user, password, broker)) =>
            {
                Ok(Login::new(Principal::user(user)))
            }
            Credentials::Basic(user, _) => Err(Error::Authentication(format!(
                "unknown user or wrong password for {user:?}; use a PLAIN or SCRAM user of the cluster"
            ))),
            Credentials::Bearer(token) => {
                let results = servers.filter_map(|server| {
                    Some(server.validator.as_ref()?.validate(token, security.clock.now().wall))
                });
                results
                    .reduce(Result::or)
                    .unwrap_or_else(|| Err(Error::Authentication("no listener has OAUTHBEARER".to_owned())))
            }
            _ => Err(Error::Authentication("this kind of login is not supported".to_owned())),
        }
    }
}

impl Users for NodeUsers {
    fn requires_login(&self) -> bool {
        self.requires_login
    }

    fn authenticate<'a>(&'a self, credentials: &'a Credentials) -> Pending<'a, Login> {
        let (broker, security, listeners, credentials) =
            (self.broker.clone(), self.security.clone(), self.listeners.clone(), credentials.clone());
        // Salting a password takes milliseconds, so it must not run on a network thread.
        let verified =
            tokio::task::spawn_blocking(move || Self::verify(&broker, &security, &listeners, &credentials));
        Box::pin(async { verified.await.map_err(|error| Error::Unavailable(error.to_string()))? })
    }

    fn authorize<'a>(&'a self, principal: &'a Principal, address: IpAddr) -> Pending<'a, Caller> {
        let caller = self.broker.access().caller(principal.clone(), address, HTTP, false);
        let rights = Rights::new(&self.broker, &caller, || HTTP);
        Box::pin(std::future::ready(Ok(Caller::new(NodePermissions {
            broker: self.broker.clone(),
            caller,
            rights,
        }))))
    }

    fn record_login(&self, address: IpAddr, mechanism: &str, result: std::result::Result<&Principal, &str>) {
        let access = self.broker.access();
        let principal = result.cloned().unwrap_or_else(|_| Principal::anonymous());
        access.audit_login(&access.caller(principal, address, HTTP, false), mechanism, result.map(drop));
    }
}

impl Permissions for NodePermissions {
    fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        self.rights.allows(operation, kind, name)
    }

    fn record_denial(&self, operation: Operation, kind: ResourceType, name: &str) {
        let _denied = self.rights.check(operation, kind, name);
    }

    fn record_change(&self, request: &str, status: u16) {
        audit_change(&self.broker, &self.caller, request, status);
    }
}

impl UserHost for NodeUsers {
    fn policy(&self) -> Option<&Policy> {
        self.broker.access().policy()
    }

    fn acls(&self) -> AclIndex {
        self.broker.image().acl_index().clone()
    }

    fn is_auditing(&self) -> bool {
        self.broker.access().is_auditing()
    }

    fn record_change(&self, principal: Principal, address: IpAddr, request: &str, status: u16) {
        let caller = self.broker.access().caller(principal, address, HTTP, false);
        audit_change(&self.broker, &caller, request, status);
    }
}

fn audit_change(broker: &Broker, caller: &broker::access::Caller, request: &str, status: u16) {
    if broker.access().is_auditing() {
        broker.access().audit(caller, "change", json!({"api": request, "status": status}));
    }
}
