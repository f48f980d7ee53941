//! Writes audit events as JSON lines, and failed logins and denials to the node's log as well.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use security::{Error, Result, Settings};
use serde_json::Value;

const FILE: &str = "ottla.audit.log.file";
/// Clients retry many times a second, so the node's log has each line only once per period, and at most `LINES_MAX`
/// lines.
const PERIOD: Duration = Duration::from_secs(10);
const LINES_MAX: usize = 100;
const REASON_MAX: usize = 1000;

pub(super) struct AuditLog {
    path: Option<String>,
    recent: Mutex<(Instant, BTreeSet<String>)>,
}

impl AuditLog {
    pub(super) fn open(settings: &Settings) -> Result<Self> {
        let log = Self {
            path: settings.get(FILE).map(str::to_owned),
            recent: Mutex::new((Instant::now(), BTreeSet::new())),
        };
        log.append("").map_err(|error| Error::Config(format!("cannot write {FILE}: {error}")))?;
        Ok(log)
    }

    pub(super) fn has_file(&self) -> bool {
        self.path.is_some()
    }

    /// Appends `event`, with the current time as its first field, to the audit log. A failed login or a denial is also
    /// a warning in the node's log. A failed write is only warned of.
    pub(super) fn record(&self, mut event: Value) {
        if let Some(Value::String(reason)) = event.get_mut("reason") {
            reason.truncate(reason.floor_char_boundary(REASON_MAX));
        }

        // Control characters are replaced, so that a client's text cannot forge lines in the node's log.
        let text = |name: &str| event[name].as_str().unwrap_or_default().replace(char::is_control, "?");
        match event["event"].as_str() {
            Some("login_failed") => self.warn(format!(
                "authentication failed for {} on listener {} ({}): {}",
                text("host"),
                text("listener"),
                text("mechanism"),
                text("reason")
            )),
            Some("denied") => self.warn(format!(
                "{} from {} is denied {} on {} {} in {}; see `ottla security explain`",
                text("principal"),
                text("host"),
                text("operation"),
                text("resource_type"),
                text("resource"),
                text("api")
            )),
            _ => {}
        }

        if let Some(fields) = event.as_object_mut() {
            fields.shift_insert(0, "time".to_owned(), format!("{:.3}", jiff::Timestamp::now()).into());
        }
        if let Err(error) = self.append(&format!("{event}\n")) {
            self.warn(format!("audit events are lost: cannot write {FILE}: {error}"));
        }
    }

    /// Appends to the audit file, if there is one. The file is opened for each event, so that it can be rotated by
    /// renaming.
    fn append(&self, line: &str) -> io::Result<()> {
        self.path.iter().try_for_each(|path| {
            OpenOptions::new().create(true).append(true).mode(0o600).open(path)?.write_all(line.as_bytes())
        })
    }

    fn warn(&self, line: String) {
        let mut recent = self.recent.lock();
        if recent.0.elapsed() > PERIOD {
            *recent = (Instant::now(), BTreeSet::new());
        }
        if recent.1.len() < LINES_MAX && recent.1.insert(line.clone()) {
            tracing::warn!("{line}");
        }
    }
}
