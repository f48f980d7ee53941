//! Runs a service in a child process of the same executable, so that its failure cannot end the broker.
//!
//! ```text
//!  parent: binds the ports, checks the settings ─► first use ─► `ottla --service NAME`, with a socket as standard input
//!  on that socket: the listeners' descriptors ─► `Launch` ─► pings, logins, ACLs and audit events ─► `Stop`
//! ```
//! Invariants: a child ends with its parent. Settings travel only on the socket, because a command line is public.

mod child;
mod messages;
mod parent;
#[cfg(target_os = "linux")]
mod sandbox;
mod suspension;
mod thread_events;
mod users;

use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::config::Properties;

use crate::error::SettingsError;
#[cfg(feature = "services")]
pub(super) use child::report_findings;
pub use child::run_child;
pub use parent::ChildProcess;
pub use thread_events::Event as ThreadEvent;
pub use users::UserHost;

const MEMORY: &str = "memory.bytes";
const STALL_TIMEOUT: &str = "stall.timeout.ms";
const STALL_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// The exit code of a child for [`service_runtime::supervisor::StaleState`].
const EXIT_STALE_STATE: i32 = 87;

/// The settings `ottla.services.*`.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct Limits {
    memory: Option<u64>,
    stall_timeout: Option<Duration>,
}

impl Limits {
    pub const PREFIX: &str = "ottla.services.";

    /// Parses the settings, which are given without [`Self::PREFIX`].
    ///
    /// # Errors
    /// An unknown setting, or an invalid value.
    pub fn parse(mut settings: Properties) -> Result<Self, SettingsError> {
        let mut number = |name: &'static str, least: u64| {
            let parse = |text: String| {
                let number = text.trim().parse().ok().filter(|number| *number >= least);
                number.ok_or(SettingsError::InvalidLimit { name, text, least })
            };
            settings.remove(name).map(parse).transpose()
        };

        let limits = Self {
            memory: number(MEMORY, 32 << 20)?,
            stall_timeout: number(STALL_TIMEOUT, 1000)?.map(Duration::from_millis),
        };
        match settings.keys().next() {
            Some(name) => Err(SettingsError::UnknownLimit(name.clone())),
            None => Ok(limits),
        }
    }

    /// The bytes that all services together may use.
    pub fn memory(&self) -> u64 {
        let limit = self.memory.or_else(|| crate::memory_limit::total().map(super::memory::default_limit));
        limit.filter(|_| !base::platform::is_portable()).unwrap_or_else(|| {
            tracing::warn!("the services have no memory limit, because /proc cannot be read");
            u64::MAX
        })
    }

    /// Warns if a limit is set. This is for a node without services.
    pub fn warn_of_no_effect(&self) {
        if *self != Self::default() {
            tracing::warn!("{}* has no effect: ottla.services names no service", Self::PREFIX);
        }
    }
}

/// Waits until the children of a killed node have exited, and with that released their ports and files.
///
/// Each child inherits the returned lock. Returns `None` if the directory cannot be locked.
pub fn lock_directory(directory: &Path) -> Option<Arc<File>> {
    let (file, started) = (File::open(directory).ok()?, Instant::now());
    loop {
        match file.try_lock() {
            Ok(()) => return Some(Arc::new(file)),
            Err(TryLockError::WouldBlock) if started.elapsed() < LOCK_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(5))
            }
            Err(TryLockError::WouldBlock) => {
                tracing::warn!("a service of an earlier node may still be using {}", directory.display());
                return None;
            }
            Err(TryLockError::Error(_)) => return None,
        }
    }
}
