//! Leaves the group for a consumer that is dropped without `close`, so that its partitions are reassigned before its
//! session expires.
//!
//! The consumer's runtime may end right after the drop, as when `main` returns an error. So the request has a thread
//! and a connection of its own, and the runtime's shutdown waits for that thread.

use std::thread::JoinHandle;
use std::time::Duration;

use base::error_code::ErrorCode;
use tokio::runtime::{Builder, Handle};
use tokio::time::{Instant, timeout};

use super::member::Action;
use super::membership_driver::send_leave_group;
use super::{Group, Membership};
use crate::Secured;
use crate::connection::Connection;
use crate::error::{Error, Result};

/// How long leaving may take, and thus how long it can delay a program's exit.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

struct JoinOnDrop(Option<JoinHandle<()>>);

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            let _ = thread.join();
        }
    }
}

impl Group {
    /// Sends the leave request on a new thread. No offsets are committed, because the application may not have
    /// processed the records of its last poll.
    pub(in crate::consumer) fn leave_on_drop(&self, options: &Secured) {
        let Some(request) = self.leave_request() else { return };
        let Some(address) = self.coordinator.cached_address() else {
            return warn(&self.group_id, &"its coordinator is unknown");
        };

        let options = options.clone();
        let group_id = self.group_id.clone();
        let leave = move || {
            if let Err(error) = send_blocking(&address, &options, &group_id, request) {
                warn(&group_id, &error);
            }
        };
        let thread = match std::thread::Builder::new().name("leave-group".to_owned()).spawn(leave) {
            Ok(thread) => JoinOnDrop(Some(thread)),
            Err(error) => return warn(&self.group_id, &error),
        };

        if let Ok(runtime) = Handle::try_current() {
            // A runtime that shuts down either finishes this task or drops it. Both join the thread.
            runtime.spawn_blocking(move || drop(thread));
        }
    }

    /// Starts leaving, and returns the request to send. Returns `None` if the member needs none, as a static classic
    /// member does.
    fn leave_request(&self) -> Option<Action> {
        let mut member = self.member();
        if !member.is_leaving() {
            member.leave(Membership::Default);
        }
        if !member.is_leaving() {
            return None;
        }
        Some(member.last_request(Instant::now()))
    }
}

/// Sends the leave request on a new connection, in a runtime of its own.
fn send_blocking(address: &str, options: &Secured, group_id: &str, request: Action) -> Result<()> {
    let send = async {
        let connection = Connection::open_with(address, options, &options.security.connector()?).await?;
        match request {
            Action::Leave(identity) => send_leave_group(&connection, group_id, identity, LEAVE_TIMEOUT).await,
            Action::ConsumerHeartbeat(heartbeat) => {
                let response = connection.call(&heartbeat, LEAVE_TIMEOUT).await?;
                Error::check(response.error_code, None)
            }
            other => unreachable!("a leaving member asked for {other:?}"),
        }
    };

    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Error::Unavailable(error.to_string()))?;
    let sent = runtime.block_on(async { timeout(LEAVE_TIMEOUT, send).await });
    // A DNS lookup may still be running on a blocking thread, and a normal shutdown would wait for it.
    runtime.shutdown_background();

    match sent {
        Ok(Err(error)) if error.code() == Some(ErrorCode::UNKNOWN_MEMBER_ID) => Ok(()),
        Ok(result) => result,
        Err(_) => Err(Error::TimedOut(format!("{address} did not respond"))),
    }
}

fn warn(group_id: &str, error: &dyn std::fmt::Display) {
    tracing::warn!(
        group = group_id,
        %error,
        "a dropped consumer could not leave its group, so its partitions wait until its session times out"
    );
}
