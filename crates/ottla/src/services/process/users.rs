//! Gives the process of a service the users and ACLs of its node.
//!
//! The node checks credentials and writes the audit log. The service decides by a copy of the ACLs, because one request may
//! need thousands of decisions.
//!
//! Invariant: a request is authorized by ACLs that the node had at most [`ACL_AGE_MAX`] before it.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::sync::{Mutex, RwLock};
use base::time::WallTime;
use http_server::{Caller, Credentials, Pending, Permissions, Users};
use security::acl::{Acl, AclIndex, Operation, Policy, ResourceType, Subject};
use security::sasl::Login;
use security::{Error, Principal, Result};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::child::Parent;
use super::messages::{Order, Report};
use crate::services::Context;

const ACL_AGE_MAX: Duration = Duration::from_millis(2);
/// Bounds the credentials that wait in the node's memory.
const CONCURRENT_LOGINS: usize = 16;
/// The most denials of one request that are audited.
const DENIALS_MAX: u32 = 100;
/// The longest text of an audit event, in bytes.
const TEXT_MAX: usize = 64 << 10;

/// The users of the node in this process.
pub trait UserHost: Users {
    /// Returns the authorizer's policy, or `None` if the node has no authorizer.
    fn policy(&self) -> Option<&Policy>;

    /// The current ACLs.
    fn acls(&self) -> AclIndex;

    /// Whether [`Self::record_change`] has an effect.
    fn is_auditing(&self) -> bool;

    /// Records a request that may have changed something.
    fn record_change(&self, principal: Principal, address: IpAddr, request: &str, status: u16);
}

/// Where a service finds its users.
#[derive(Serialize, Deserialize)]
pub enum UserSource {
    None,
    /// The users are in a cluster that the service reaches as a client.
    Kafka,
    /// The users are those of the parent process.
    Parent(Rules),
}

/// How the parent's node treats its users.
#[derive(Clone, Serialize, Deserialize)]
pub struct Rules {
    requires_login: bool,
    is_auditing: bool,
    /// The fields of the [`Policy`].
    policy: Option<(BTreeSet<String>, bool)>,
}

impl UserSource {
    pub fn of(context: &Context) -> Self {
        match (&context.user_host, &context.users) {
            (Some(host), _) => Self::Parent(Rules {
                requires_login: host.requires_login(),
                is_auditing: host.is_auditing(),
                policy: host.policy().map(|policy| (policy.super_users.clone(), policy.allows_unprotected)),
            }),
            (None, Some(_)) => Self::Kafka,
            (None, None) => Self::None,
        }
    }
}

/// A [`Principal`] in a message: its kind and name.
#[derive(Clone, Serialize, Deserialize)]
pub struct User(String, String);

impl From<&Principal> for User {
    fn from(principal: &Principal) -> Self {
        Self(principal.kind.clone(), principal.name.clone())
    }
}

impl From<User> for Principal {
    fn from(User(kind, name): User) -> Self {
        Self { kind, name }
    }
}

/// A message from the service. A request with an id gets an [`Answer::Done`].
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Without a user, the secret is a token.
    Authenticate {
        id: u64,
        user: Option<String>,
        secret: String,
    },
    UpdateAcls {
        id: u64,
    },
    RecordLogin {
        address: IpAddr,
        mechanism: String,
        result: std::result::Result<User, String>,
    },
    RecordDenial {
        user: User,
        address: IpAddr,
        operation: i8,
        kind: i8,
        name: String,
    },
    RecordChange {
        user: User,
        address: IpAddr,
        request: String,
        status: u16,
    },
}

/// The arguments of [`Acl::from_codes`].
type AclCodes = ((i8, String, i8), (String, String, i8, i8));

/// A message from the node.
#[derive(Serialize, Deserialize)]
pub enum Answer {
    Acls(Vec<AclCodes>),
    Done(u64, Outcome),
}

#[derive(Serialize, Deserialize)]
pub enum Outcome {
    Updated,
    LoggedIn { user: User, expires: Option<i64> },
    Rejected(String),
    Unavailable(String),
}

/// The node's side, which answers a service's requests.
pub struct UserServer {
    host: Arc<dyn UserHost>,
    orders: mpsc::UnboundedSender<Order>,
    /// The ACLs that the service has.
    sent: Option<AclIndex>,
}

impl UserServer {
    pub fn new(host: Arc<dyn UserHost>, orders: mpsc::UnboundedSender<Order>) -> Self {
        Self { host, orders, sent: None }
    }

    pub fn send_changed_acls(&mut self) {
        let acls = self.host.acls();
        // Indexes that share their structure are compared without a walk.
        if self.sent.as_ref() != Some(&acls) {
            let codes = |acl: &Acl| {
                let resource = (acl.resource_type as i8, acl.name.clone(), acl.pattern as i8);
                (
                    resource,
                    (acl.principal.clone(), acl.host.clone(), acl.operation as i8, acl.permission as i8),
                )
            };
            let _ = self.orders.send(Order::Users(Answer::Acls(acls.iter().map(codes).collect())));
        }
        self.sent = Some(acls);
    }

    /// Handles a request. The only I/O that this waits for is an append to the audit log.
    pub async fn handle(&mut self, request: Request) {
        // A request with an `id` gets an answer with that id. A failure to send it is ignored: it means that the
        // service's process is no longer supervised.
        match request {
            Request::Authenticate { id, user, secret } => {
                let credentials = match user {
                    Some(user) => Credentials::Basic(user, secret),
                    None => Credentials::Bearer(secret),
                };
                let (host, orders) = (self.host.clone(), self.orders.clone());

                // The check runs in a task of its own, so that the supervisor's loop does not wait for it.
                tokio::spawn(async move {
                    let outcome = match host.authenticate(&credentials).await {
                        Ok(login) => Outcome::LoggedIn {
                            user: (&login.principal).into(),
                            expires: login.expires.map(|at| at.0),
                        },
                        Err(Error::Authentication(reason)) => Outcome::Rejected(reason),
                        Err(error) => Outcome::Unavailable(error.to_string()),
                    };
                    let _ = orders.send(Order::Users(Answer::Done(id, outcome)));
                });
            }
            Request::UpdateAcls { id } => {
                self.send_changed_acls();
                let _ = self.orders.send(Order::Users(Answer::Done(id, Outcome::Updated)));
            }
            Request::RecordLogin { address, mechanism, result } => {
                self.host.record_login(
                    address,
                    &mechanism,
                    result.map(Principal::from).as_ref().map_err(String::as_str),
                );
            }
            Request::RecordDenial { user, address, operation, kind, name } => {
                // The node repeats the check, which writes the denial to its audit log.
                if let Ok(caller) = self.host.authorize(&user.into(), address).await {
                    let _denied =
                        caller.check(Operation::from_code(operation), ResourceType::from_code(kind), &name);
                }
            }
            Request::RecordChange { user, address, request, status } => {
                self.host.record_change(user.into(), address, &request, status);
            }
        }
    }
}

/// The service's side, which sends its questions to the node.
pub struct ParentUsers {
    shared: Arc<Shared>,
    next_id: AtomicU64,
    waiting: Mutex<HashMap<u64, oneshot::Sender<Outcome>>>,
    logins: Semaphore,
    /// When the last completed update of the ACLs was requested.
    updated: Mutex<Option<Instant>>,
}

struct Shared {
    parent: Arc<Parent>,
    rules: Rules,
    policy: Option<Policy>,
    acls: RwLock<AclIndex>,
}

impl ParentUsers {
    /// Returns `None` unless the source is the parent.
    pub fn new(source: &UserSource, parent: Arc<Parent>) -> Option<Arc<Self>> {
        let UserSource::Parent(rules) = source else { return None };
        let policy = rules.policy.clone().map(|fields| {
            let mut policy = Policy::default();
            (policy.super_users, policy.allows_unprotected) = fields;
            policy
        });
        Some(Arc::new(Self {
            shared: Arc::new(Shared { parent, rules: rules.clone(), policy, acls: RwLock::default() }),
            next_id: AtomicU64::new(0),
            waiting: Mutex::default(),
            logins: Semaphore::new(CONCURRENT_LOGINS),
            updated: Mutex::default(),
        }))
    }

    pub fn receive(&self, answer: Answer) {
        match answer {
            Answer::Acls(codes) => {
                let acls =
                    codes.into_iter().map(|(resource, entry)| Acl::from_codes(resource, entry)).collect();
                *self.shared.acls.write() = acls;
            }
            Answer::Done(id, outcome) => {
                drop(self.waiting.lock().remove(&id).map(|waiting| waiting.send(outcome)))
            }
        }
    }

    /// Sends a request with a new id, and waits for the node's answer.
    async fn call(&self, request: impl FnOnce(u64) -> Request) -> Result<Outcome> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        self.waiting.lock().insert(id, sender);

        // If the request cannot be sent, dropping the sender makes the receiver fail.
        if !self.shared.parent.send(&Report::Users(request(id))) {
            self.waiting.lock().remove(&id);
        }
        receiver.await.map_err(|_| Error::Unavailable("the request cannot be sent to the node".to_owned()))
    }
}

impl Users for ParentUsers {
    fn requires_login(&self) -> bool {
        self.shared.rules.requires_login
    }

    fn authenticate<'a>(&'a self, credentials: &'a Credentials) -> Pending<'a, Login> {
        Box::pin(async move {
            let (user, secret) = match credentials.clone() {
                Credentials::Basic(user, password) => (Some(user), password),
                Credentials::Bearer(token) => (None, token),
                _ => return Err(Error::Authentication("this kind of login is not supported".to_owned())),
            };

            let _permit = self.logins.acquire().await;
            match self.call(|id| Request::Authenticate { id, user, secret }).await? {
                Outcome::LoggedIn { user, expires } => {
                    let mut login = Login::new(user.into());
                    login.expires = expires.map(WallTime);
                    Ok(login)
                }
                Outcome::Rejected(reason) => Err(Error::Authentication(reason)),
                Outcome::Unavailable(reason) => Err(Error::Unavailable(reason)),
                Outcome::Updated => Err(Error::Unavailable("the node answered another request".to_owned())),
            }
        })
    }

    fn authorize<'a>(&'a self, principal: &'a Principal, address: IpAddr) -> Pending<'a, Caller> {
        Box::pin(async move {
            let subject = Subject::new(principal, address);
            let is_restricted = self
                .shared
                .policy
                .as_ref()
                .is_some_and(|policy| !policy.super_users.contains(&subject.principal));

            if is_restricted && self.updated.lock().is_none_or(|at| at.elapsed() > ACL_AGE_MAX) {
                let requested = Instant::now();
                self.call(|id| Request::UpdateAcls { id }).await?;
                *self.updated.lock() = Some(requested);
            }

            Ok(Caller::new(UserPermissions {
                shared: self.shared.clone(),
                user: principal.into(),
                address,
                restricted: is_restricted.then_some(subject),
                denials: AtomicU32::new(0),
            }))
        })
    }

    fn record_login(&self, address: IpAddr, mechanism: &str, result: std::result::Result<&Principal, &str>) {
        let (mechanism, result) = (mechanism.to_owned(), result.map(User::from).map_err(shortened));
        self.shared.parent.send(&Report::Users(Request::RecordLogin { address, mechanism, result }));
    }
}

struct UserPermissions {
    shared: Arc<Shared>,
    user: User,
    address: IpAddr,
    /// The subject to check against the ACLs, or `None` if no ACLs apply.
    restricted: Option<Subject>,
    denials: AtomicU32,
}

impl Permissions for UserPermissions {
    fn allows(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        let (Some(subject), Some(policy)) = (&self.restricted, &self.shared.policy) else {
            return true;
        };
        let acls = self.shared.acls.read();
        policy.allows(acls.decide(subject, operation, kind, name))
    }

    fn record_denial(&self, operation: Operation, kind: ResourceType, name: &str) {
        if self.denials.fetch_add(1, Ordering::Relaxed) < DENIALS_MAX {
            self.shared.parent.send(&Report::Users(Request::RecordDenial {
                user: self.user.clone(),
                address: self.address,
                operation: operation as i8,
                kind: kind as i8,
                name: shortened(name),
            }));
        }
    }

    fn record_change(&self, request: &str, status: u16) {
        if self.shared.rules.is_auditing {
            let (user, address, request) = (self.user.clone(), self.address, shortened(request));
            self.shared.parent.send(&Report::Users(Request::RecordChange { user, address, request, status }));
        }
    }
}

/// Cuts a text to [`TEXT_MAX`], so that an event is recorded even if a user has made its text longer than a message
/// may be.
fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_MAX)].to_owned()
}
