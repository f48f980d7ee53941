//! Keeps two connectors from sharing a replication slot, where each would miss the changes that the other confirms.
//!
//! The server marks a slot as active only while the slot streams, and not during a snapshot. So a connector's session
//! also holds a shared advisory lock, whose two keys are hashes of the slot's name and of the connector's name.

use std::time::Duration;

use connect::{Error, ErrorKind, Result};
use tokio::time::Instant;

use super::catalog_and_publication::Session;
use crate::common::postgres::failed as postgres_failed;

/// How long the connections of a stopped task may take to close.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);

const LOCK: &str = "SELECT FROM pg_advisory_lock_shared(hashtext('ottla ' || $1::text), hashtext($2))";
const USERS: &str = "SELECT (SELECT min(pid) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2 \
                     AND classid = hashtext('ottla ' || $1::text)::oid AND objid <> hashtext($2)::oid), \
                     (SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1::text)";

/// Claims the slot for as long as the session lasts.
pub(super) async fn claim(session: &Session, has_offset: bool) -> Result<()> {
    let Session { client, settings, .. } = session;
    let slot = &settings.slot;
    let failed = |error| postgres_failed(&format!("check the replication slot {slot}"), &error);
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        client.execute(LOCK, &[slot, &settings.connector]).await.map_err(failed)?;
        let users = client.query_one(USERS, &[slot, &settings.connector]).await.map_err(failed)?;
        let other_connector: Option<i32> = users.get(0);
        let reader: Option<i32> = users.get(1);
        let Some(process) = other_connector.or(reader) else { return Ok(()) };
        client.batch_execute("SELECT pg_advisory_unlock_all()").await.map_err(failed)?;
        if Instant::now() >= deadline {
            // A new connector gets an error that is not retried, or it would take the slot as soon as the slot's owner
            // reconnects.
            let is_newcomer = other_connector.is_some() && !has_offset;
            let kind = if is_newcomer { ErrorKind::Config } else { ErrorKind::Retriable };
            return Err(Error::new(
                kind,
                format!(
                    "the replication slot {slot} is in use by the server's process {process}; set slot.name, because each connector needs a slot of its own"
                ),
            ));
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
