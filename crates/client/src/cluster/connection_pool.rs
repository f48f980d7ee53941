//! The pool of broker connections.
//!
//! Each pool entry makes one connection attempt at a time, under its `attempt` lock, and waits for the
//! reconnect backoff after a failure.

use std::collections::HashMap;
use std::sync::Arc;

use base::ids::NodeId;
use base::sync::Mutex;
use net::outgoing_handshake::Connector;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep_until, timeout};

use super::Backoff;
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::options::ClientOptions;

/// How long to wait for one bootstrap server before the next one is tried as well.
const BOOTSTRAP_STAGGER: Duration = Duration::from_millis(500);

/// The broker and purpose of a pooled connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ConnectionKey {
    /// A broker's connection for requests that are answered promptly.
    Broker(NodeId),
    /// A broker's connection for fetches.
    Fetch(NodeId),
    /// A coordinator's connection for group membership requests.
    Membership(NodeId),
    /// The connection to a broker that the metadata does not list, such as a fenced one. `any_open` never returns it.
    Unlisted(NodeId),
    /// A bootstrap server, by its index in `bootstrap.servers`.
    Bootstrap(usize),
}

#[derive(Debug)]
pub(super) struct Pool {
    connector: Connector,
    slots: Mutex<HashMap<ConnectionKey, Arc<PoolEntry>>>,
    backoff: Backoff,
}

#[derive(Debug)]
struct PoolEntry {
    connector: Connector,
    /// The current connection, readable without waiting for a connection attempt.
    open: Mutex<Option<Connection>>,
    /// Held while connecting.
    attempt: tokio::sync::Mutex<ReconnectState>,
}

#[derive(Debug)]
struct ReconnectState {
    backoff: Backoff,
    not_before: Instant,
}

impl Pool {
    pub(super) fn new(options: &ClientOptions, connector: Connector) -> Self {
        let backoff = Backoff::new(options.reconnect_backoff, options.reconnect_backoff_max);
        Self { connector, slots: Mutex::default(), backoff }
    }

    pub(super) async fn connection(
        &self,
        key: ConnectionKey,
        address: &str,
        options: &ClientOptions,
    ) -> Result<Connection> {
        self.slot(key).connect(address, options).await
    }

    /// Connects to the first bootstrap server that responds. The next one is tried when an attempt fails or
    /// takes [`BOOTSTRAP_STAGGER`].
    pub(super) async fn bootstrap(&self, options: &ClientOptions) -> Result<Connection> {
        let mut last_error = Error::Unavailable("no bootstrap server".to_owned());
        let mut servers = options.bootstrap_servers.iter().cloned().enumerate();
        let mut attempts = JoinSet::new();

        loop {
            if let Some((index, address)) = servers.next() {
                let (slot, options) = (self.slot(ConnectionKey::Bootstrap(index)), options.clone());
                attempts.spawn(async move { slot.connect(&address, &options).await });
            }

            match timeout(BOOTSTRAP_STAGGER, attempts.join_next()).await {
                Ok(Some(Ok(Ok(connection)))) => return Ok(connection),
                Ok(Some(Ok(Err(error)))) => {
                    if error.retriable() {
                        tracing::warn!(%error, "bootstrap server does not answer");
                    }
                    // A rejected login is more informative than another server being down.
                    if last_error.retriable() {
                        last_error = error;
                    }
                }
                // Every server has been tried and has failed.
                Ok(None) => return Err(last_error),
                // An attempt is slow, or its task has died: go on to the next server.
                Ok(Some(Err(_))) | Err(_) => {}
            }
        }
    }

    /// Returns any open general-purpose connection, preferring brokers to bootstrap servers.
    pub(super) fn any_open(&self) -> Option<Connection> {
        let slots = self.slots.lock();
        let open = |wanted: fn(&ConnectionKey) -> bool| {
            slots.iter().filter(|(key, _)| wanted(key)).find_map(|(_, slot)| slot.open_now())
        };
        open(|key| matches!(key, ConnectionKey::Broker(_)))
            .or_else(|| open(|key| matches!(key, ConnectionKey::Bootstrap(_))))
    }

    fn slot(&self, key: ConnectionKey) -> Arc<PoolEntry> {
        let mut slots = self.slots.lock();
        let slot = slots.entry(key).or_insert_with(|| {
            let attempt = ReconnectState { backoff: self.backoff.clone(), not_before: Instant::now() };
            Arc::new(PoolEntry {
                connector: self.connector.clone(),
                open: Mutex::default(),
                attempt: tokio::sync::Mutex::new(attempt),
            })
        });
        slot.clone()
    }
}

impl PoolEntry {
    /// Returns the connection if there is one and it is not broken.
    fn open_now(&self) -> Option<Connection> {
        let open = self.open.lock();
        open.as_ref().filter(|connection| !connection.is_broken()).cloned()
    }

    /// Like `open_now`, but only if the connection leads to `address`, since a broker's address can change.
    fn open_to(&self, address: &str) -> Option<Connection> {
        self.open_now().filter(|connection| connection.address() == address)
    }

    async fn connect(&self, address: &str, options: &ClientOptions) -> Result<Connection> {
        if let Some(open) = self.open_to(address) {
            return Ok(open);
        }

        // Another task may have connected while this one waited for the lock, so check again.
        let mut attempt = self.attempt.lock().await;
        if let Some(open) = self.open_to(address) {
            return Ok(open);
        }

        sleep_until(attempt.not_before).await;
        match Connection::open_with(address, options, &self.connector).await {
            Ok(connection) => {
                attempt.backoff.reset();
                *self.open.lock() = Some(connection.clone());
                Ok(connection)
            }
            Err(error) => {
                attempt.not_before = Instant::now() + attempt.backoff.next();
                Err(error)
            }
        }
    }
}
