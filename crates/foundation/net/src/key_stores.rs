//! The source of key stores and trust stores for HTTPS listeners and for clients. Its users follow renewals of the
//! stores.
//!
//! A node [`publish`]es the stores that its listeners have accepted. A client or listener with the same settings as
//! one of those listeners uses the published stores, and so follows the node's renewal checks and dynamic configs.
//! With other settings, it follows the files.
#![expect(
    clippy::disallowed_methods,
    reason = "files are checked and certificates expire by the host's clock"
)]

mod client;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base::config::Properties;
use base::sync::{Mutex, MutexGuard};
use base::time::WallTime;
use security::tls::{Certificate, FILE_SETTINGS};
use security::{Environment, Error, Result, Settings};

use crate::system::SYSTEM;
pub use client::client_config;

/// How often a [`Renewing`] value looks for changed stores.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The settings that select a key store. The store's type is not among them, because the format is detected.
const KEY_STORE: &[&str] = &[
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.key.password",
];
/// The settings that select a trust store.
const TRUST_STORE: &[&str] =
    &["ssl.truststore.location", "ssl.truststore.password", "ssl.truststore.certificates"];

static PUBLISHED: Mutex<Option<Arc<[Published]>>> = Mutex::new(None);

/// The settings with which a listener started, and the stores that it uses now.
pub type Published = (Settings, Stores);

/// Replaces the stores that this process's node has published. Of several listeners whose settings match, a client
/// takes the stores of the first, and a server those of the last.
pub fn publish(listeners: Vec<Published>) {
    *PUBLISHED.lock() = Some(listeners.into());
}

/// The argument of the last [`publish`].
pub fn published() -> Option<Arc<[Published]>> {
    PUBLISHED.lock().clone()
}

/// Returns the files that any listener's settings name as a key or its certificate, except those that are also named
/// as trusted certificates.
pub fn key_store_paths(settings: &Settings) -> Vec<&str> {
    let named = |suffixes: &[&str]| -> Vec<&str> {
        let all = settings.properties().iter();
        let matching = all.filter(|(name, _)| suffixes.iter().any(|suffix| name.ends_with(suffix)));
        matching.map(|(_, path)| path.as_str()).collect()
    };
    let trusted = named(&["ssl.truststore.location", "ssl.ca.location"]);
    let mut paths = named(&["ssl.keystore.location", "ssl.certificate.location", "ssl.key.location"]);
    paths.retain(|path| !trusted.contains(path));
    paths
}

/// The side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Side {
    /// The side that connects.
    Client,
    /// The side that listens.
    Server,
}

/// `ssl.*` settings with the contents of their files at one moment. As an [`Environment`], this type serves those
/// contents instead of the files on disk.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stores {
    /// The settings.
    pub settings: Settings,
    /// The contents by path. A file that cannot be read is missing.
    pub files: BTreeMap<String, Vec<u8>>,
}

impl Stores {
    /// Returns stores with these fields.
    pub fn new(settings: Properties, files: BTreeMap<String, Vec<u8>>) -> Self {
        Self { settings: Settings::new(settings), files }
    }

    /// Reads the files that the settings name.
    pub fn read(mut settings: Settings, environment: &dyn Environment) -> Self {
        settings.retain(|name| name.starts_with("ssl.") || name == "security.providers");
        let paths = FILE_SETTINGS.iter().filter_map(|name| settings.get(name));
        let files = paths.filter_map(|path| Some((path.to_owned(), environment.read(path).ok()?))).collect();
        Self { settings, files }
    }

    /// Returns the stores that these settings select now: those that the node has published, or else their files.
    pub fn current(configured: &Settings, side: Side) -> Self {
        let mut settings = configured.clone();
        let mut accepted = Self::new(Properties::new(), BTreeMap::new());
        for names in [KEY_STORE, TRUST_STORE] {
            let Some(node) = published_stores(configured, names, side) else { continue };
            settings.retain(|name| !names.contains(&name));
            for (name, value) in names.iter().filter_map(|name| Some((*name, node.settings.get(name)?))) {
                settings.set(name, value);
                accepted.files.extend(node.files.get(value).map(|file| (value.to_owned(), file.clone())));
            }
        }

        Self::read(settings, &accepted)
    }
}

/// Returns the published stores of a listener that started with the same values for the settings `names`.
fn published_stores(configured: &Settings, names: &[&str], side: Side) -> Option<Stores> {
    let published = published().filter(|_| names.iter().any(|name| configured.get(name).is_some()))?;
    let mut matches =
        published.iter().filter(|(own, _)| names.iter().all(|name| own.get(name) == configured.get(name)));
    let (_, stores) = if side == Side::Client { matches.next() } else { matches.next_back() }?;
    Some(stores.clone())
}

impl Environment for Stores {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.files.get(path).cloned().map_or_else(|| SYSTEM.read(path), Ok)
    }

    fn variable(&self, name: &str) -> Option<String> {
        SYSTEM.variable(name)
    }

    fn root_certificates(&self) -> Vec<Vec<u8>> {
        SYSTEM.root_certificates()
    }
}

impl std::fmt::Debug for Stores {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.files.keys()).finish()
    }
}

/// What one side of a connection builds from its stores.
pub trait FromStores: Clone {
    /// The side of the connection that uses this value.
    const SIDE: Side;

    /// Builds the value from the stores.
    fn load(stores: &Stores) -> Result<Self>;

    /// Checks that `next` may replace `current`. The new stores may keep a problem of the current ones, but must add
    /// none.
    fn check_renewal(current: (&Self, &Stores), next: (&Self, &Stores), now: WallTime) -> Result<()>;
}

/// A value that is built again when its stores change. After a faulty renewal the previous key store stays in use.
#[derive(Debug)]
pub struct Renewing<T> {
    configured: Settings,
    state: Mutex<State<T>>,
}

#[derive(Debug)]
struct State<T> {
    value: T,
    in_use: Stores,
    /// The stores at the last check, which may have been rejected.
    seen: Stores,
    /// When the stores were last checked.
    checked: Option<Instant>,
}

impl<T: FromStores> Renewing<T> {
    /// Loads the current stores.
    pub fn load(configured: Settings) -> Result<Self> {
        let stores = Stores::current(&configured, T::SIDE);
        Self::resume(configured, stores)
    }

    /// Continues from the [`Self::stores`] of another process.
    pub fn resume(configured: Settings, stores: Stores) -> Result<Self> {
        let state = State { value: T::load(&stores)?, seen: stores.clone(), in_use: stores, checked: None };
        Ok(Self { configured, state: Mutex::new(state) })
    }

    /// The value for a new connection.
    pub fn current(&self) -> T {
        self.refresh().value.clone()
    }

    /// The stores of [`Self::current`].
    pub fn stores(&self) -> Stores {
        self.refresh().in_use.clone()
    }

    /// Locks the state, after rebuilding the value if the stores have changed since the last check.
    fn refresh(&self) -> MutexGuard<'_, State<T>> {
        let mut state = self.state.lock();
        if state.checked.is_none_or(|at| at.elapsed() > CHECK_INTERVAL) {
            state.checked = Some(Instant::now());
            let stores = Stores::current(&self.configured, T::SIDE);
            if stores != state.seen {
                match self.successor(&state, &stores) {
                    Ok(value) => {
                        state.value = value;
                        state.in_use = stores.clone();
                    }
                    Err(error) => {
                        tracing::error!(side = ?T::SIDE, "keeping the previous certificates: {error}");
                        self.renew_trust(&mut state, stores.clone());
                    }
                }
                state.seen = stores;
            }
        }
        state
    }

    /// Takes over only the trust store of a refused renewal, and keeps the previous key store. A faulty key store must
    /// not keep a new CA out, or a removed CA in.
    fn renew_trust(&self, state: &mut State<T>, mut stores: Stores) {
        for path in key_store_paths(&state.in_use.settings) {
            stores.files.extend(state.in_use.files.get(path).map(|file| (path.to_owned(), file.clone())));
        }
        if stores != state.in_use
            && let Ok(value) = self.successor(state, &stores)
        {
            state.value = value;
            state.in_use = stores;
            tracing::info!(side = ?T::SIDE, "reloaded the trust store with the previous key store");
        }
    }

    /// Builds the value for new stores, and checks that it may replace the current value.
    fn successor(&self, state: &State<T>, stores: &Stores) -> Result<T> {
        let next = T::load(stores)?;
        // A key store that the node has published has already passed the node's own checks.
        if published_stores(&self.configured, KEY_STORE, T::SIDE).is_none() {
            let now =
                SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64);
            T::check_renewal((&state.value, &state.in_use), (&next, stores), WallTime(now))?;
        }
        Ok(next)
    }
}

/// Refuses to replace a certificate that is still valid by one that has expired.
pub fn check_expiry(current: &Certificate, next: &Certificate, now: WallTime) -> Result<()> {
    if next.expires < now && current.expires >= now {
        return Err(Error::Config(format!("the certificate {} has expired; renew it", next.subject)));
    }
    Ok(())
}
