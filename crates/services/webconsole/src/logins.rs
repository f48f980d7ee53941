//! The active logins. A login is a Kafka session with the user's own credentials, which stay in memory.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, header};
use base::sync::{Mutex, MutexGuard};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use operations::{ErrorKind, Session, Target};
use tokio::task::AbortHandle;

use crate::Options;
use crate::chart_history::History;

const COOKIE: &str = "ottla_console";
const IDLE_MAX: Duration = Duration::from_secs(3600);
const AGE_MAX: Duration = Duration::from_secs(12 * 3600);
/// The most logins that a user may have. A further login ends the least recently used one.
const LOGINS_PER_USER_MAX: usize = 5;
/// How often the login of a streamed response is checked.
const STREAM_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct User {
    /// `None` if the console has no logins.
    pub(crate) name: Option<String>,
    pub(crate) session: Arc<Session>,
    pub(crate) history: Arc<History>,
    sampler: AbortHandle,
}

impl User {
    fn new(name: Option<String>, session: Session, history: Arc<History>) -> Arc<Self> {
        let session = Arc::new(session);
        let (sampled, samples) = (session.clone(), history.clone());
        let sampler = tokio::spawn(async move { samples.sample_forever(&sampled).await }).abort_handle();
        Arc::new(Self { name, session, history, sampler })
    }
}

impl Drop for User {
    fn drop(&mut self) {
        self.sampler.abort();
    }
}

struct Login {
    user: Arc<User>,
    created: Instant,
    used: Instant,
}

pub(crate) struct Logins {
    /// The user of every request if the console has no logins.
    everyone: Option<Arc<User>>,
    by_token: Mutex<HashMap<String, Login>>,
}

impl Logins {
    /// Creates the set of logins, and spawns the task that ends expired and revoked logins.
    pub(crate) fn start(options: &Options) -> Arc<Self> {
        let everyone =
            (!options.login).then(|| User::new(None, Session::new(options.target.clone()), Arc::default()));
        let logins = Arc::new(Self { everyone, by_token: Mutex::default() });
        let weak = Arc::downgrade(&logins);
        tokio::spawn(async move {
            while let Some(logins) = weak.upgrade() {
                logins
                    .by_token()
                    .retain(|_, login| login.used.elapsed() < IDLE_MAX && login.created.elapsed() < AGE_MAX);
                logins.end_revoked().await;
                drop(logins);
                tokio::time::sleep(Duration::from_secs(60)).await;
            }
        });
        logins
    }

    /// Ends the logins whose password Kafka no longer accepts, because connections that are already open stay
    /// authenticated.
    async fn end_revoked(&self) {
        let targets: Vec<_> = self
            .by_token()
            .iter()
            .map(|(token, login)| (token.clone(), login.user.session.target().clone()))
            .collect();
        for (token, target) in targets {
            if is_revoked(target).await {
                self.by_token().remove(&token);
            }
        }
    }

    /// Completes once the login of this user has ended: by logging out, by its age, or with its password or token.
    pub(crate) async fn ended(self: Arc<Self>, user: Arc<User>) {
        if self.everyone.is_some() {
            return std::future::pending().await;
        }
        let is_own = |login: &Login| Arc::ptr_eq(&login.user, &user);
        while self.by_token().values().any(is_own) {
            tokio::time::sleep(STREAM_CHECK_INTERVAL).await;
            if is_revoked(user.session.target().clone()).await {
                self.by_token().retain(|_, login| !is_own(login));
            }
        }
    }

    fn by_token(&self) -> MutexGuard<'_, HashMap<String, Login>> {
        self.by_token.lock()
    }

    pub(crate) fn user(&self, headers: &HeaderMap) -> Option<Arc<User>> {
        self.everyone.clone().or_else(|| {
            let mut logins = self.by_token();
            let login = logins.get_mut(token(headers)?)?;
            login.used = Instant::now();
            Some(login.user.clone())
        })
    }

    /// Checks a password with Kafka and creates a login. Returns the value of the `Set-Cookie` header.
    pub(crate) async fn log_in(
        &self,
        target: &Target,
        name: &str,
        password: &str,
        headers: &HeaderMap,
    ) -> operations::Result<String> {
        let user = User::new(Some(name.to_owned()), target.log_in(name, password).await?, Arc::default());
        let token = security::random_text();
        self.insert(token.clone(), user);
        let is_https =
            headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
        Ok(format!(
            "{COOKIE}={token}; Path=/api/; HttpOnly; SameSite=Strict{}",
            if is_https { "; Secure" } else { "" }
        ))
    }

    /// Returns the user of a token that a reverse proxy has passed. Kafka verifies the token, so the proxy need not be trusted.
    pub(crate) async fn user_of_bearer(
        &self,
        target: &Target,
        bearer: &str,
    ) -> operations::Result<Arc<User>> {
        if let Some(login) = self.by_token().get_mut(bearer) {
            login.used = Instant::now();
            return Ok(login.user.clone());
        }

        let (session, name) = (target.log_in_with_token(bearer).await?, subject(bearer));
        // Tokens are renewed every few minutes, so the login of a new token takes over the chart history of the user's
        // previous login.
        let previous = self
            .by_token()
            .values()
            .filter(|login| name.is_some() && login.user.name == name)
            .max_by_key(|login| login.created)
            .map(|login| login.user.clone());
        let history = previous.map_or_else(Arc::default, |previous| {
            previous.sampler.abort();
            previous.history.clone()
        });

        let user = User::new(name, session, history);
        self.insert(bearer.to_owned(), user.clone());
        Ok(user)
    }

    fn insert(&self, token: String, user: Arc<User>) {
        let (now, mut logins) = (Instant::now(), self.by_token());
        let mut own: Vec<_> = logins
            .iter()
            .filter(|(_, login)| login.user.name == user.name)
            .map(|(token, login)| (login.used, token.clone()))
            .collect();
        own.sort();
        for (_, token) in own.iter().rev().skip(LOGINS_PER_USER_MAX - 1) {
            logins.remove(token);
        }
        logins.insert(token, Login { user, created: now, used: now });
    }

    pub(crate) fn log_out(&self, headers: &HeaderMap) {
        if let Some(token) = token(headers) {
            self.by_token().remove(token);
        }
    }
}

/// Whether Kafka refuses a new connection with these credentials.
async fn is_revoked(target: Target) -> bool {
    Session::new(target).admin().await.is_err_and(|error| error.kind == ErrorKind::Unauthenticated)
}

/// The login token in the request's cookie.
fn token(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers
        .get_all(header::COOKIE)
        .into_iter()
        .filter_map(|line| line.to_str().ok())
        .flat_map(|line| line.split(';'));
    cookies.into_iter().find_map(|cookie| cookie.trim().strip_prefix(COOKIE)?.strip_prefix('='))
}

/// The token in the configured header, with or without the word `Bearer`.
pub(crate) fn bearer<'a>(options: &Options, headers: &'a HeaderMap) -> Option<&'a str> {
    let value = headers.get(options.token_header.as_ref()?)?.to_str().ok()?.trim();
    match value.split_once(' ') {
        Some((scheme, token)) => scheme.eq_ignore_ascii_case("bearer").then(|| token.trim()),
        None => Some(value),
    }
}

/// The `sub` claim of a JWT that has been verified.
fn subject(token: &str) -> Option<String> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('=')).ok()?;
    Some(serde_json::from_slice::<serde_json::Value>(&claims).ok()?["sub"].as_str()?.to_owned())
}
