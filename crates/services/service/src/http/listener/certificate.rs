//! The certificate of an HTTPS listener, reloaded when its files change.
//!
//! Invariant: a renewal passes the checks of a Kafka listener, or the previous certificate stays in use.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base::time::WallTime;
use net::system::SYSTEM;
use security::tls::{FILE_SETTINGS, ServerTls};
use security::{Environment, Error, Result, Settings};
use serde::{Deserialize, Serialize};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

pub(in crate::http) struct Tls {
    settings: Settings,
    loaded: Mutex<Loaded>,
}

struct Loaded {
    tls: Arc<ServerTls>,
    in_use: Files,
    /// The contents at the last check, which may have been rejected.
    seen: Files,
    checked: Option<Instant>,
}

/// The contents of the key store and the trust store at one moment, by path.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(in crate::http) struct Files(BTreeMap<String, Vec<u8>>);

impl Tls {
    pub(in crate::http) fn load(settings: Settings) -> Result<Self> {
        let files = Files::of(&settings);
        Self::from_files(settings, files)
    }

    pub(in crate::http) fn from_files(settings: Settings, files: Files) -> Result<Self> {
        let tls = server_tls(&settings, &files)?;
        Ok(Self {
            settings,
            loaded: Mutex::new(Loaded { tls, seen: files.clone(), in_use: files, checked: None }),
        })
    }

    pub(in crate::http) fn current(&self) -> Arc<ServerTls> {
        self.refresh().tls.clone()
    }

    pub(in crate::http) fn files_in_use(&self) -> Files {
        self.refresh().in_use.clone()
    }

    fn refresh(&self) -> MutexGuard<'_, Loaded> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.checked.is_none_or(|at| at.elapsed() > RELOAD_INTERVAL) {
            loaded.checked = Some(Instant::now());
            let files = Files::of(&self.settings);
            if files != loaded.seen {
                match loaded.successor(&self.settings, &files) {
                    Ok(tls) => (loaded.tls, loaded.in_use) = (tls, files.clone()),
                    Err(error) => tracing::error!("keeping the previous HTTPS certificate: {error}"),
                }
                loaded.seen = files;
            }
        }
        loaded
    }
}

impl Loaded {
    /// A renewal may keep a problem of the current certificate, but must add none.
    fn successor(&self, settings: &Settings, files: &Files) -> Result<Arc<ServerTls>> {
        let now = WallTime(
            SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64),
        );
        let next = server_tls(settings, files)?;
        if next.certificate.expires < now && self.tls.certificate.expires >= now {
            let subject = &next.certificate.subject;
            return Err(Error::Config(format!("the certificate {subject} has expired; renew it")));
        }
        // The other instances of a service trust it by the same settings.
        if self.tls.check_trusted(settings, &self.in_use, now).is_ok() {
            next.check_trusted(settings, files, now)?;
        }
        self.tls.check_successor(&next, settings).map(|()| next)
    }
}

impl Files {
    fn of(settings: &Settings) -> Self {
        let paths = FILE_SETTINGS.iter().filter_map(|name| settings.get(name));
        Self(paths.filter_map(|path| Some((path.to_owned(), SYSTEM.read(path).ok()?))).collect())
    }
}

impl Environment for Files {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.0.get(path).cloned().map_or_else(|| SYSTEM.read(path), Ok)
    }

    fn variable(&self, name: &str) -> Option<String> {
        SYSTEM.variable(name)
    }

    fn root_certificates(&self) -> Vec<Vec<u8>> {
        SYSTEM.root_certificates()
    }
}

fn server_tls(settings: &Settings, files: &Files) -> Result<Arc<ServerTls>> {
    let mut tls = ServerTls::load(settings, files)?;
    Arc::make_mut(&mut tls.config).alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(tls))
}
