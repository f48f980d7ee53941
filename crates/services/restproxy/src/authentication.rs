//! The clients of each Kafka principal. With logins, a request's Basic credentials are those of a Kafka user.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, StatusCode, header};
use base::sync::{Mutex, MutexGuard};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::Producer;
use operations::{ErrorKind, Session};
use ring::digest::{SHA256, digest};
use tokio::sync::OnceCell;

use crate::Options;
use crate::consumer_instances::{IDLE_MAX, Instances};
use crate::error::{Error, Result};

/// How long a checked password is trusted. Kafka is then asked again, so that a changed or deleted password stops
/// working.
const LOGIN_VALIDITY: Duration = Duration::from_secs(5);
/// A user is forgotten this long after the last check, by when its consumer instances have been closed.
const KNOWN_MAX: Duration = IDLE_MAX.saturating_add(Duration::from_secs(120));

/// The Kafka clients and consumer instances that all requests with the same credentials share.
pub(crate) struct User {
    pub(crate) session: Session,
    pub(crate) instances: Instances,
    producer: OnceCell<Producer>,
}

impl User {
    fn new(session: Session) -> Arc<Self> {
        Arc::new(Self { session, instances: Instances::default(), producer: OnceCell::new() })
    }

    /// Whether Kafka refuses this user's credentials now. The check opens a new connection, because existing
    /// connections stay authenticated.
    async fn is_refused(&self) -> bool {
        let session = Session::new(self.session.target().clone());
        session.admin().await.is_err_and(|error| error.kind == ErrorKind::Unauthenticated)
    }

    pub(crate) async fn producer(&self) -> Result<&Producer> {
        Ok(self.producer.get_or_try_init(|| self.session.producer()).await?)
    }
}

/// Users by a hash of their credentials, with the time of their last check.
type Known = HashMap<Vec<u8>, (Arc<User>, Instant)>;

pub(crate) struct Users {
    options: Options,
    /// The user of every request if logins are off.
    everyone: Option<Arc<User>>,
    known: Mutex<Known>,
}

impl Users {
    /// Creates the set of users, and spawns the task that forgets unused users and closes idle consumer instances.
    pub(crate) fn start(options: Options) -> Arc<Self> {
        let everyone = (!options.login).then(|| User::new(Session::new(options.target.clone())));
        let users = Arc::new(Self { options, everyone, known: Mutex::default() });

        let weak = Arc::downgrade(&users);
        tokio::spawn(async move {
            while let Some(users) = weak.upgrade() {
                let known: Vec<_> = users.known().values().cloned().collect();
                let everyone = users.everyone.clone().map(|user| (user, Instant::now()));
                users.known().retain(|_, (_, checked)| checked.elapsed() < KNOWN_MAX);
                drop(users);

                for (user, checked) in everyone.into_iter().chain(known) {
                    // The instances of a refused password are closed at once, because no request could use or delete
                    // them.
                    let is_refused = !user.instances.is_empty()
                        && checked.elapsed() > LOGIN_VALIDITY
                        && user.is_refused().await;
                    user.instances.close_idle(if is_refused { Duration::ZERO } else { IDLE_MAX }).await;
                }
                tokio::time::sleep(Duration::from_secs(10)).await;
            }
        });
        users
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    /// Completes when the credentials of a running request are refused. While Kafka is unavailable for the check, the
    /// request continues.
    pub(crate) async fn revoked(&self, headers: &HeaderMap) -> Error {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            match self.authenticate(headers).await {
                Err(error) if error.status() == StatusCode::UNAUTHORIZED => return error,
                _ => {}
            }
        }
    }

    pub(crate) async fn authenticate(&self, headers: &HeaderMap) -> Result<Arc<User>> {
        if let Some(everyone) = &self.everyone {
            return Ok(everyone.clone());
        }

        let decode_basic = || {
            let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
            String::from_utf8(BASE64.decode(encoded.trim()).ok()?)
                .ok()
                .filter(|_| scheme.eq_ignore_ascii_case("basic"))
        };
        let credentials = decode_basic().unwrap_or_default();
        let (name, password) = credentials.split_once(':').ok_or_else(|| {
            Error::new(40101, "Send a Kafka user's name and password with Basic authentication.")
        })?;

        let hash = digest(&SHA256, credentials.as_bytes()).as_ref().to_vec();
        if let Some((user, _)) =
            self.known().get(&hash).filter(|(_, checked)| checked.elapsed() < LOGIN_VALIDITY)
        {
            return Ok(user.clone());
        }

        let session = self.options.target.log_in(name, password).await?;
        let mut known = self.known();
        let (user, checked) = known.entry(hash).or_insert_with(|| (User::new(session), Instant::now()));
        *checked = Instant::now();
        Ok(user.clone())
    }
}
