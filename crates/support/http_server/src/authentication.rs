//! Basic, bearer and certificate logins.
//!
//! Invariant: with an [`Authenticator`], every request that reaches a handler has a [`Caller`].

use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base::sync::Mutex;
use base::time::WallTime;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use net::identity_provider::refresh_keys;
use net::system::SYSTEM;
use security::password_file::PasswordFile;
use security::sasl::Login;
use security::sasl::jwt::Validator;
use security::{Error, Principal, Result, Settings, secrets_match};

use super::{Caller, error};

/// How long a successful login is reused. A changed password takes effect after this time.
const LOGIN_TTL: Duration = Duration::from_secs(5);
/// The most logins that are kept for reuse.
const LOGINS_MAX: usize = 1000;
/// How long the response to a failed login is delayed.
const FAILURE_DELAY: Duration = Duration::from_millis(100);
const HEADER_MAX: usize = 32 << 10;
/// The least time between two requests for the identity provider's signing keys.
const KEY_REFRESH_MIN: Duration = Duration::from_secs(5);

/// The result of a method of [`Users`].
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// The contents of an `Authorization` header.
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Credentials {
    /// A user name and a password.
    Basic(String, String),
    /// A JWT.
    Bearer(String),
}

/// The users and ACLs of a Kafka cluster.
pub trait Users: Send + Sync {
    /// Returns whether a request without credentials is refused. If not, such a request counts as from
    /// `User:ANONYMOUS`.
    fn requires_login(&self) -> bool;

    /// Checks credentials as the cluster would.
    fn authenticate<'a>(&'a self, credentials: &'a Credentials) -> Pending<'a, Login>;

    /// Returns the permissions of a principal.
    fn authorize<'a>(&'a self, principal: &'a Principal, address: IpAddr) -> Pending<'a, Caller>;

    /// Records a login, or the reason why it failed.
    fn record_login(&self, address: IpAddr, mechanism: &str, result: std::result::Result<&Principal, &str>) {
        log_failure(address, mechanism, result);
    }
}

fn log_failure(address: IpAddr, mechanism: &str, result: std::result::Result<&Principal, &str>) {
    if let Err(reason) = result {
        tracing::warn!("authentication failed for {address} ({mechanism}): {reason}");
    }
}

/// Checks the logins of one service's listeners.
pub(super) struct Authenticator {
    /// The JAAS section of the password files, which are read at each login so that changes take effect.
    realm: Option<String>,
    /// `authentication.roles`: a user of the password files needs one of these roles.
    roles: Vec<String>,
    /// The validator of bearer tokens, and when its signing keys were last fetched.
    tokens: Option<(Validator, tokio::sync::Mutex<Option<Instant>>)>,
    users: Option<Arc<dyn Users>>,
    skip_paths: Vec<String>,
    /// The successful logins of the last `LOGIN_TTL`.
    recent: Mutex<HashMap<Credentials, (Instant, Login)>>,
}

/// Why a login was not accepted.
enum Refusal {
    Failed(Error),
    LacksRole,
}

impl Authenticator {
    /// Returns `None` if the listener is open to all. `users` are those of a secured cluster, whose ACLs always apply.
    pub(super) fn load(settings: &Settings, users: Option<Arc<dyn Users>>) -> Result<Option<Self>> {
        let method = settings.get("authentication.method").unwrap_or("NONE").to_uppercase();
        if !["NONE", "BASIC", "BEARER", "KAFKA"].contains(&&*method) {
            return Err(Error::Config(format!(
                "authentication.method={method} is not supported; use BASIC, BEARER or KAFKA"
            )));
        }

        // The `oauthbearer.*` settings are those of a broker, without the prefix `sasl.`.
        let mut oauth = Settings::default();
        for (name, value) in settings.properties().iter().filter(|(name, _)| name.starts_with("oauthbearer."))
        {
            oauth.set(&format!("sasl.{name}"), value);
        }
        let has_tokens = method == "BEARER" || !oauth.properties().is_empty();
        let tokens = has_tokens.then(|| Validator::new(&oauth, None)).transpose();
        let tokens = tokens
            .map_err(|error| Error::Config(error.to_string().replace("sasl.oauthbearer.", "oauthbearer.")))?;

        // The password file is loaded here only to fail early if it is invalid. Each verification loads it again.
        let realm = match (&*method, settings.get("authentication.realm")) {
            ("BASIC", Some(realm)) => PasswordFile::load(realm, SYSTEM).map(|_| Some(realm.to_owned()))?,
            ("BASIC", None) => {
                return Err(Error::Config(
                    "authentication.method=BASIC needs authentication.realm".to_owned(),
                ));
            }
            _ => None,
        };

        let list = |name| settings.list(name).into_iter().map(str::to_owned).collect();
        Ok((realm.is_some() || tokens.is_some() || users.is_some()).then(|| Self {
            realm,
            roles: list("authentication.roles"),
            tokens: tokens.map(|validator| (validator, tokio::sync::Mutex::default())),
            users,
            skip_paths: list("authentication.skip.paths"),
            recent: Mutex::default(),
        }))
    }

    /// Returns the caller of a request. `certified` is the principal of its TLS certificate. An `is_open` request that has no
    /// credentials is served without any permission.
    pub(super) async fn caller(
        &self,
        path: &str,
        authorization: Option<&HeaderValue>,
        peer: (IpAddr, Option<&Principal>),
        is_open: bool,
    ) -> std::result::Result<Caller, Response> {
        match self.principal(path, authorization, peer, is_open).await? {
            Some(principal) => self.authorize(&principal, peer.0).await.map_err(|cause| unavailable(&cause)),
            None => Ok(Caller::not_logged_in()),
        }
    }

    /// Like [`Self::caller`], without the permissions. Returns `None` for an `is_open` request that has no credentials.
    pub(super) async fn principal(
        &self,
        path: &str,
        authorization: Option<&HeaderValue>,
        (address, certified): (IpAddr, Option<&Principal>),
        is_open: bool,
    ) -> std::result::Result<Option<Principal>, Response> {
        let has_own_users = self.realm.is_some() || self.tokens.is_some();
        let requires_login = has_own_users || self.users.as_ref().is_some_and(|users| users.requires_login());

        let principal = match authorization.map(parse) {
            _ if !requires_login => Principal::anonymous(),
            Some(Some(credentials)) => self.log_in(credentials, address).await?,
            Some(None) => return Err(self.unauthorized()),
            None if self.skip_paths.iter().any(|pattern| matches(pattern, path)) => Principal::anonymous(),
            None if is_open => return Ok(None),
            None => certified.filter(|_| !has_own_users).cloned().ok_or_else(|| self.unauthorized())?,
        };
        Ok(Some(principal))
    }

    pub(super) async fn authorize(&self, principal: &Principal, address: IpAddr) -> Result<Caller> {
        match &self.users {
            Some(users) => users.authorize(principal, address).await,
            None => Ok(Caller::default()),
        }
    }

    pub(super) fn has_cluster_users(&self) -> bool {
        self.users.is_some()
    }

    /// Returns the principal of these credentials, from a recent login or else by verifying them. Each verification is
    /// recorded.
    async fn log_in(
        &self,
        credentials: Credentials,
        address: IpAddr,
    ) -> std::result::Result<Principal, Response> {
        let recent = || self.recent.lock();
        let is_fresh = |(at, login): &(Instant, Login)| {
            at.elapsed() < LOGIN_TTL && login.expires.is_none_or(|end| now() < end)
        };
        if let Some((_, login)) = recent().get(&credentials).filter(|entry| is_fresh(entry)) {
            return Ok(login.principal.clone());
        }

        let mechanism =
            if matches!(credentials, Credentials::Basic(..)) { "HTTP Basic" } else { "HTTP bearer" };
        let record = |result: std::result::Result<&Principal, &str>| match &self.users {
            Some(users) => users.record_login(address, mechanism, result),
            None => log_failure(address, mechanism, result),
        };

        let (reason, response) = match self.verify(&credentials).await {
            Ok(login) => {
                record(Ok(&login.principal));
                let mut recent = recent();
                recent.retain(|_, entry| is_fresh(entry));
                if recent.len() < LOGINS_MAX {
                    recent.insert(credentials, (Instant::now(), login.clone()));
                }
                return Ok(login.principal);
            }
            Err(Refusal::LacksRole) => {
                let reason = "the user has none of the roles in authentication.roles";
                (reason.to_owned(), error(StatusCode::FORBIDDEN, reason))
            }
            Err(Refusal::Failed(Error::Authentication(reason))) => (reason, self.unauthorized()),

            // The credentials could not be checked at all, so this does not count as a failed login.
            Err(Refusal::Failed(cause)) => return Err(unavailable(&cause)),
        };

        record(Err(&reason));

        // The delay slows down the guessing of passwords.
        tokio::time::sleep(FAILURE_DELAY).await;
        Err(response)
    }

    /// Checks credentials against the password files, the identity provider's keys, or the cluster's users.
    async fn verify(&self, credentials: &Credentials) -> std::result::Result<Login, Refusal> {
        let rejected = |reason: String| Refusal::Failed(Error::Authentication(reason));
        match (credentials, &self.realm, &self.tokens, &self.users) {
            (Credentials::Basic(user, password), Some(realm), ..) => {
                let file = PasswordFile::load(realm, SYSTEM).map_err(Refusal::Failed)?;
                let roles = file.roles(user, password);
                let roles = roles.ok_or_else(|| {
                    rejected(format!(
                        "unknown user or wrong password for {user:?}; see the password file of {realm}"
                    ))
                })?;

                // The role `**` admits every user of the file, and `*` every user who has some role.
                let permits = |wanted: &String| {
                    wanted == "**" || (wanted == "*" && !roles.is_empty()) || roles.contains(wanted)
                };
                let is_permitted = self.roles.is_empty() || self.roles.iter().any(permits);
                is_permitted.then(|| Login::new(Principal::user(user))).ok_or(Refusal::LacksRole)
            }
            (Credentials::Bearer(token), _, Some((validator, refreshed)), _) => {
                // The signing keys are fetched at the first token, and again when they are old or a key is unknown.
                let mut refreshed = refreshed.lock().await;
                let age = refreshed.map(|at| at.elapsed());
                if age.is_none_or(|age| age > KEY_REFRESH_MIN && validator.needs_keys(age)) {
                    match refresh_keys(validator).await {
                        Err(cause) if age.is_none() => {
                            return Err(Refusal::Failed(Error::Unavailable(cause.to_string())));
                        }
                        Err(cause) => tracing::warn!("keeping the previous signing keys: {cause}"),
                        Ok(()) => {}
                    }
                    *refreshed = Some(Instant::now());
                }
                drop(refreshed);
                validator.validate(token, now()).map_err(Refusal::Failed)
            }

            // A cluster that requires no login cannot check credentials, so there they are refused below.
            (_, _, _, Some(users)) if users.requires_login() => {
                users.authenticate(credentials).await.map_err(Refusal::Failed)
            }
            _ => Err(rejected("this kind of login is not configured; see authentication.method".to_owned())),
        }
    }

    fn unauthorized(&self) -> Response {
        let challenge =
            format!("Basic realm=\"{}\", charset=\"UTF-8\"", self.realm.as_deref().unwrap_or("Ottla"));
        let message = "Unauthorized: send a valid user name and password, or a token.";
        ([(header::WWW_AUTHENTICATE, challenge)], error(StatusCode::UNAUTHORIZED, message)).into_response()
    }
}

fn unavailable(cause: &Error) -> Response {
    tracing::error!("cannot check a login: {cause}");
    error(StatusCode::SERVICE_UNAVAILABLE, "Logins cannot be checked now: see the server's log.")
}

fn now() -> WallTime {
    WallTime(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64))
}

/// Parses an `Authorization` header with the scheme Basic or Bearer.
fn parse(value: &HeaderValue) -> Option<Credentials> {
    let (scheme, rest) = value.to_str().ok().filter(|text| text.len() <= HEADER_MAX)?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("Bearer") {
        return Some(Credentials::Bearer(rest.trim().to_owned()));
    }

    let credentials = STANDARD.decode(rest.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("Basic"))?;
    // Browsers send UTF-8, and Java clients send ISO 8859-1.
    let text = base::text::decode_or_latin1(&credentials).ok()?;
    text.split_once(':')
        .filter(|(user, _)| user.len() <= 512)
        .map(|(user, password)| Credentials::Basic(user.to_owned(), password.to_owned()))
}

/// Matches a servlet path: exactly, or everything below `/prefix/*`.
fn matches(pattern: &str, path: &str) -> bool {
    match pattern.strip_suffix("/*") {
        Some(prefix) => {
            path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        }
        None => pattern == path,
    }
}

/// Whether a request has Basic credentials with this password.
pub(super) fn has_password(authorization: Option<&HeaderValue>, password: &str) -> bool {
    matches!(authorization.and_then(parse), Some(Credentials::Basic(_, given)) if secrets_match(given.as_bytes(), password.as_bytes()))
}
