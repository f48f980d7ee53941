//! Counts and logs the connections that the node closes, because their clients are not told the reason.
//!
//! Invariant: each [`Cause`] logs at most [`LINES_PER_INTERVAL`] lines in an interval, and no two for the same address
//! and reason, so a client that retries hides no other.

use std::collections::HashSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use base::sync::Mutex;
use net::connection::Closed;

const INTERVAL: Duration = Duration::from_secs(60);
const LINES_PER_INTERVAL: usize = 20;
/// The length to which a reason is cut, because it may quote the client's text.
const REASON_CHARS_MAX: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// A request or a login was refused.
    Refused,
    InvalidSize,
    TooSlow,
    ConnectionLimit,
    Idle,
    IoError,
}

impl Cause {
    const ALL: [Self; 6] =
        [Self::Refused, Self::InvalidSize, Self::TooSlow, Self::ConnectionLimit, Self::Idle, Self::IoError];

    /// Returns `None` if the client went away.
    fn of(closed: &Closed) -> Option<Self> {
        match closed {
            Closed::ByClient => None,
            Closed::Idle => Some(Self::Idle),
            Closed::TooSlow => Some(Self::TooSlow),
            Closed::Frame(_) => Some(Self::InvalidSize),
            Closed::Session(_) => Some(Self::Refused),
            Closed::Io(error) => match error.kind() {
                ErrorKind::BrokenPipe
                | ErrorKind::ConnectionAborted
                | ErrorKind::ConnectionReset
                | ErrorKind::HostUnreachable
                | ErrorKind::NotConnected
                | ErrorKind::TimedOut => None,
                _ => Some(Self::IoError),
            },
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::InvalidSize => "invalid_size",
            Self::TooSlow => "too_slow",
            Self::ConnectionLimit => "connection_limit",
            Self::Idle => "idle",
            Self::IoError => "io_error",
        }
    }
}

/// The connections that were closed for one cause.
#[derive(Default)]
struct Tally {
    count: u64,
    interval_end: Option<Instant>,
    logged: HashSet<(IpAddr, String)>,
}

impl Tally {
    /// Counts a connection, and returns whether to log it.
    fn add(&mut self, peer: IpAddr, reason: &str, now: Instant) -> bool {
        self.count += 1;
        if self.interval_end.is_none_or(|end| end <= now) {
            self.interval_end = Some(now + INTERVAL);
            self.logged.clear();
        }
        self.logged.len() < LINES_PER_INTERVAL && self.logged.insert((peer, reason.to_owned()))
    }
}

/// The connections that one node has closed, by cause.
#[derive(Default)]
pub struct ClosedConnections {
    tallies: [Mutex<Tally>; Cause::ALL.len()],
}

impl ClosedConnections {
    /// Records the end of a connection.
    pub fn record(&self, peer: SocketAddr, closed: &Closed) {
        tracing::debug!(%peer, reason = %closed, "connection closed");
        if let Some(cause) = Cause::of(closed) {
            self.add(cause, peer, &format!("{:.REASON_CHARS_MAX$}", closed.to_string()));
        }
    }

    /// Records a connection beyond the limit of its address.
    pub fn record_rejected(&self, peer: SocketAddr) {
        self.add(Cause::ConnectionLimit, peer, "max.connections.per.ip is reached");
    }

    fn add(&self, cause: Cause, peer: SocketAddr, reason: &str) {
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        if !self.tallies[cause as usize].lock().add(peer.ip(), reason, Instant::now()) {
            return;
        }
        if cause == Cause::Idle {
            tracing::info!("closed the connection from {peer}: {reason}");
        } else {
            tracing::warn!("closed the connection from {peer}: {reason}");
        }
    }

    /// Returns the label and the count of each cause.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Cause::ALL.into_iter().map(|cause| (cause.label(), self.tallies[cause as usize].lock().count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_are_counted_and_few_are_logged() {
        let mut tally = Tally::default();
        let peer = IpAddr::from([127, 0, 0, 1]);
        let start = Instant::now();
        assert_eq!((0..100).filter(|_| tally.add(peer, "same", start)).count(), 1);
        let others = (0..100).filter(|number| tally.add(peer, &format!("other {number}"), start));
        assert_eq!(others.count(), LINES_PER_INTERVAL - 1);
        assert!(tally.add(peer, "same", start + INTERVAL));
        assert_eq!(tally.count, 201);
    }
}
