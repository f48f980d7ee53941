//! Authentication and authorization: the principal behind a request, and the operations it may perform.
//!
//! Invariant: with an authorizer, a node serves Kafka requests only from super users until
//! [`AccessControl::mark_loaded`] is called, because an incomplete set of ACLs could lack a DENY.
//! ApiVersions, SaslHandshake and SaslAuthenticate are exempt. For any other request, `BrokerSession::admit` closes
//! the connection, and the Envelope handler refuses a forwarded request with NOT_CONTROLLER. [`Rights::allows`] also
//! returns false for other users. The test `only_super_users_are_served_before_the_acls_load` covers both that method
//! and the session.
//!
//! This rule guards only the initial load, which ends when the node's metadata first catches up with the quorum.
//! Afterwards the node authorizes with the ACLs that it has, even if they lag behind the controller's.

mod acl_checks;
pub(crate) mod audit;
pub(crate) mod sasl_login;

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use base::config::{BrokerConfig, Layers};
use security::acl::{Policy, Subject};
use security::{Principal, Settings};
use serde_json::Value;

pub(crate) use acl_checks::ControllerAccess;
pub use acl_checks::Rights;
pub use sasl_login::SaslListener;

/// The parts of a node's security that do I/O, implemented by the runtime.
pub trait SecurityHost: Send + Sync {
    /// Returns whether an audit log is configured. Without one, only failed authentications and denials are
    /// reported.
    fn is_auditing(&self) -> bool;

    /// Records an audit event.
    fn audit(&self, event: Value);

    /// Checks that the listeners could run with these dynamic configs.
    fn validate(&self, proposed: &Layers) -> security::Result<()>;
}

/// The authorizer of a node. The ACLs are in the metadata image.
pub struct AccessControl {
    /// The authorizer's settings, or `None` if no authorizer is configured.
    policy: Option<Policy>,
    is_loaded: AtomicBool,
    host: OnceLock<Arc<dyn SecurityHost>>,
}

/// The client that sends a connection's requests: its principal, address and listener.
#[derive(Debug)]
pub struct Caller {
    pub(crate) principal: Principal,
    pub(crate) subject: Subject,
    pub(crate) address: IpAddr,
    /// Whether the caller may manage delegation tokens: it is authenticated, and not by a delegation token.
    pub(crate) may_hold_tokens: bool,
    /// Whether ACLs apply: an authorizer is configured and the caller is not a super user.
    pub(crate) is_restricted: bool,
    listener: String,
    /// The number of denials in the current request.
    denials: AtomicU32,
}

impl AccessControl {
    pub(crate) fn new(config: &BrokerConfig, layers: &Layers) -> Self {
        // A node does not start with invalid settings; the default policy has no super user and allows
        // nothing.
        let policy = || Policy::new(&Settings::new(layers.static_broker.clone())).unwrap_or_default();
        Self {
            policy: (!config.authorizer_class_name.is_empty()).then(policy),
            is_loaded: AtomicBool::new(false),
            host: OnceLock::new(),
        }
    }

    /// Returns the authorizer's settings, or `None` if no authorizer is configured.
    pub fn policy(&self) -> Option<&Policy> {
        self.policy.as_ref()
    }

    /// Sets the [`SecurityHost`]. Panics if called twice.
    pub fn set_host(&self, host: Arc<dyn SecurityHost>) {
        assert!(self.host.set(host).is_ok(), "a node has one host");
    }

    /// Marks the ACLs as loaded: the published metadata has caught up with the quorum.
    pub fn mark_loaded(&self) {
        self.is_loaded.store(true, Ordering::Release);
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }

    pub(crate) fn validate(&self, proposed: &Layers) -> security::Result<()> {
        self.host.get().map_or(Ok(()), |host| host.validate(proposed))
    }

    /// Returns the caller for a principal that is connected to `listener`.
    pub fn caller(
        &self,
        principal: Principal,
        address: IpAddr,
        listener: &str,
        may_hold_tokens: bool,
    ) -> Arc<Caller> {
        let subject = Subject::new(&principal, address);
        let is_restricted =
            self.policy.as_ref().is_some_and(|policy| !policy.super_users.contains(&subject.principal));
        Arc::new(Caller {
            principal,
            subject,
            address,
            may_hold_tokens,
            is_restricted,
            listener: listener.to_owned(),
            denials: AtomicU32::new(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use base::time::Now;
    use net::session::{Frame, Session};
    use protocol::api::ApiKey;
    use protocol::request::RequestHeader;
    use security::acl::{Operation, ResourceType};
    use wire::output::Output;

    use super::*;
    use crate::broker::Broker;
    use crate::session::BrokerSession;
    use crate::testing;

    /// Returns whether a request of version 0 with an empty body leaves the user's connection open.
    fn is_served(broker: &Arc<Broker>, user: &str, api_key: ApiKey) -> bool {
        let mut session = BrokerSession::new(broker.clone(), testing::connection(), Waker::noop().clone());
        session.authenticate_by_certificate(Principal::user(user));
        let mut request = Output::new();
        let header = RequestHeader { api_key, api_version: 0, correlation_id: 1, client_id: None };
        header.encode(&mut request).unwrap();
        session.on_frame(Frame { bytes: request.to_bytes().unwrap(), permit: None }, Now::default()).is_ok()
    }

    #[test]
    fn only_super_users_are_served_before_the_acls_load() {
        let configs = [
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:admin"),
            ("allow.everyone.if.no.acl.found", "true"),
        ];
        let broker = testing::configured_broker(&[], &configs);
        let check = |user: &str, expected: bool| {
            let caller =
                broker.access().caller(Principal::user(user), testing::connection().peer, "SSL", true);
            let rights = Rights::new(&broker, &caller, || "Fetch");
            assert_eq!(rights.allows(Operation::Read, ResourceType::Topic, "t"), expected, "{user}");
            assert_eq!(is_served(&broker, user, ApiKey::LIST_GROUPS), expected, "{user}");
            assert!(is_served(&broker, user, ApiKey::API_VERSIONS), "{user}");
        };
        check("admin", true);
        check("alice", false);
        broker.access().mark_loaded();
        check("alice", true);
    }
}
