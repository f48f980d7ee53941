//! The users and ACLs of a cluster that runs elsewhere: `authentication.method=KAFKA`.
//!
//! A password is checked by logging in with it. ACLs are read with the service's own login, which needs Describe on the cluster.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use client::{Admin, Secured, Security};
use net::system::SYSTEM;
use security::acl::{AclFilter, AclIndex, Operation, Policy, ResourceType, Subject};
use security::jaas::quote;
use security::sasl::{Login, Mechanism};
use security::{Error, Principal, Result, Settings, config_providers};
use tokio::sync::Mutex;

use super::{Caller, Credentials, Pending, Permissions, Users};

/// A changed ACL takes effect after this time.
const ACL_TTL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Authenticates and authorizes HTTP users against a remote Kafka cluster.
pub struct KafkaUsers {
    /// The service's own client settings, with which the ACLs are read.
    own: Secured,
    /// The service's client settings without a login and without config providers, which must not see a
    /// user's text.
    for_users: Secured,
    /// The SASL mechanisms that take a password, the service's own first.
    mechanisms: Vec<&'static str>,
    /// The authorizer's settings for the case that the brokers do not reveal theirs.
    policy: Policy,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    admin: Option<Admin>,
    read_at: Option<Instant>,
    /// The cached ACLs and policy; `None` if the cluster has no authorizer.
    acls: Option<Arc<(AclIndex, Policy)>>,
}

/// The permissions of one subject under the ACLs as they were last read.
struct Snapshot(Arc<(AclIndex, Policy)>, Subject);

impl KafkaUsers {
    /// Returns the users of the cluster that `client` reaches. `settings` may have `super.users` and
    /// `allow.everyone.if.no.acl.found`.
    ///
    /// # Errors
    /// If the client does not use SASL.
    pub fn new(client: &Secured, settings: &Settings) -> Result<Self> {
        let given = client.security.properties();
        let resolved = if given.contains_key(config_providers::SETTING) {
            config_providers::resolve_file(given, SYSTEM)?
        } else {
            given.clone()
        };
        if !resolved
            .get("security.protocol")
            .is_some_and(|protocol| protocol.trim().to_uppercase().starts_with("SASL_"))
        {
            return Err(Error::Config("authentication.method=KAFKA needs security.protocol=SASL_SSL or SASL_PLAINTEXT for the cluster".to_owned()));
        }

        // A user's login gets only the service's TLS settings and protocol, and never its credentials or config
        // providers.
        let mut security = Security::default();
        for (name, value) in
            resolved.iter().filter(|(name, _)| name.starts_with("ssl.") || *name == "security.protocol")
        {
            security.set(name, value).map_err(|error| Error::Config(error.to_string()))?;
        }

        let mut own = client.clone();
        own.api_timeout = TIMEOUT;
        let mut mechanisms = vec!["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];

        // The service's own mechanism is moved to the front.
        mechanisms.sort_by_key(|name| resolved.get("sasl.mechanism").is_none_or(|own| own != name));
        Ok(Self {
            for_users: security.attach(own.options.clone()),
            own,
            mechanisms,
            policy: Policy::new(settings)?,
            state: Mutex::default(),
        })
    }

    /// Checks a password by logging in to the cluster with it.
    async fn log_in(
        &self,
        mechanism: &str,
        user: &str,
        password: &str,
    ) -> std::result::Result<(), client::Error> {
        let mut client = self.for_users.clone();
        let module = Mechanism::parse(mechanism)?.login_module();
        client.set("sasl.mechanism", mechanism)?;
        client.set(
            "sasl.jaas.config",
            &format!("{module} required username={} password={};", quote(user), quote(password)),
        )?;
        client.admin().await?.describe_cluster().await.map(drop)
    }

    /// Returns the cluster's ACLs, which are read again after `ACL_TTL`.
    async fn acls(&self) -> std::result::Result<Option<Arc<(AclIndex, Policy)>>, client::Error> {
        let mut state = self.state.lock().await;
        if state.read_at.is_none_or(|at| at.elapsed() > ACL_TTL) {
            // The admin client is put back only after a success. One that has failed may belong to the runtime of an
            // earlier run of the service.
            let admin = match state.admin.take() {
                Some(admin) => admin,
                None => self.own.clone().admin().await?,
            };
            state.acls = match admin.describe_acls(AclFilter::any()).await {
                Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => None,
                acls => {
                    let policy = admin.authorizer_policy().await.unwrap_or_else(|| self.policy.clone());
                    Some(Arc::new((acls?.into_iter().collect(), policy)))
                }
            };
            state.admin = Some(admin);
            state.read_at = Some(Instant::now());
        }
        Ok(state.acls.clone())
    }
}

impl Users for KafkaUsers {
    fn requires_login(&self) -> bool {
        true
    }

    fn authenticate<'a>(&'a self, credentials: &'a Credentials) -> Pending<'a, Login> {
        Box::pin(async move {
            let Credentials::Basic(user, password) = credentials else {
                return Err(Error::Authentication(
                    "tokens need oauthbearer.jwks.endpoint.url in this service's settings".to_owned(),
                ));
            };

            // PLAIN separates its fields by NUL, so such credentials are not sent with any mechanism.
            let is_sendable = ![user, password].iter().any(|text| text.is_empty() || text.contains('\0'));
            let mechanisms = if is_sendable { &self.mechanisms[..] } else { &[] };
            for mechanism in mechanisms {
                match self.log_in(mechanism, user, password).await {
                    Ok(()) => return Ok(Login::new(Principal::user(user))),
                    Err(error) if error.code().is_some() => {}
                    Err(error) => return Err(Error::Unavailable(error.to_string())),
                }
            }
            Err(Error::Authentication(format!("the cluster rejects the password of {user:?}")))
        })
    }

    fn authorize<'a>(&'a self, principal: &'a Principal, address: IpAddr) -> Pending<'a, Caller> {
        Box::pin(async move {
            let acls = self
                .acls()
                .await
                .map_err(|error| Error::Unavailable(format!("cannot read the ACLs: {error}")))?;
            let subject = Subject::new(principal, address);
            let restricting = acls.filter(|acls| !acls.1.super_users.contains(&subject.principal));
            Ok(restricting.map(|acls| Caller::new(Snapshot(acls, subject))).unwrap_or_default())
        })
    }
}

impl Permissions for Snapshot {
    fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let (acls, policy) = &*self.0;
        policy.allows(acls.decide(&self.1, operation, kind, name))
    }

    fn record_denial(&self, operation: Operation, kind: ResourceType, name: &str) {
        tracing::warn!("{} from {} is denied {operation} on {kind} {name:?}", self.1.principal, self.1.host);
    }
}
