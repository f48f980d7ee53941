//! Listening sockets: the accept loop, connection limits and eviction of idle connections.
//!
//! Invariant: the accept loop serves a connection only if, at admission, these counts are below their limits:
//! - The listener's connections, against the listener's `max.connections`.
//! - The connections of all listeners that share a [`Connections`], against the node's `max.connections`. The
//!   inter-broker listener is exempt from this check if the broker has other listeners.
//! - The connections from the client's address to those listeners, against its per-IP limit.
//!
//! A node counts its broker listeners and its controller listeners in separate [`Connections`]. HTTP and
//! PostgreSQL listeners do not use this module's limits. The caller enforces connection rate quotas.
//!
//! At either `max.connections`, the accept loop holds one connection unserved until there is room, and later
//! ones wait in the listen backlog. At the per-IP limit, it closes the connection without reading from it.
//! Lowering one of these limits closes no connection. A connection within them still waits if the file
//! descriptor budget is used up, and the longest idle of the older connections is evicted to make room for
//! it.
//!
//! The tests check the admission decisions, not the accept loop: `admission_waits_until_a_connection_closes`,
//! `listeners_have_own_limits_and_the_protected_one_may_exceed_the_nodes` and
//! `connections_are_counted_in_all_and_per_address`.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use base::sync::{Mutex, MutexGuard};
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;

use crate::loopback::Acceptor;

/// A node's connection limits.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    /// `max.connections` of the node, counted over all listeners that share a [`Connections`].
    pub max_connections: usize,
    /// `max.connections` of individual listeners, by name.
    pub per_listener: HashMap<String, usize>,
    /// The inter-broker listener, which is exempt from the node's limit. `None` if it is the only listener.
    pub protected_listener: Option<String>,
    /// `max.connections.per.ip`.
    pub max_connections_per_ip: usize,
    /// `max.connections.per.ip.overrides`: limits for individual addresses.
    pub per_ip_overrides: HashMap<IpAddr, usize>,
}

/// Open connection counts, like Kafka's `ConnectionQuotas`. A node has one instance for its broker listeners
/// and another for its controller listeners.
#[derive(Clone, Debug)]
pub struct Connections {
    open: Arc<Mutex<ConnectionCounts>>,
    /// Notified when a connection closes or the limits change.
    freed: Arc<Notify>,
}

#[derive(Debug)]
struct ConnectionCounts {
    limits: ConnectionLimits,
    total: usize,
    by_listener: HashMap<String, usize>,
    by_ip: HashMap<IpAddr, usize>,
    /// The number of connections for which the process has file descriptors.
    descriptor_budget: usize,
    /// The connections that have not been evicted, in accept order.
    activity: BTreeMap<u64, Arc<Activity>>,
    next_id: u64,
    evictions: u64,
}

/// When a connection was last used, and the signal that evicts it.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// The monotonic time of the last request; 0 before the first.
    pub(crate) at: AtomicU64,
    pub(crate) is_evicted: AtomicBool,
    pub(crate) waker: OnceLock<Waker>,
}

/// A connection's slot in the counts. Dropping this value releases the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    connections: Connections,
    listener: String,
    ip: IpAddr,
    id: u64,
    pub(crate) activity: Arc<Activity>,
}

/// The limit that prevents a connection from being admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LimitReached {
    /// The node or listener is at `max.connections`. The connection waits.
    MaxConnections,
    /// The client's address is at its per-IP limit. The connection is closed.
    PerIp,
    /// The file descriptor budget is exhausted. The connection waits until an evicted one has closed.
    Descriptors,
}

impl Connections {
    /// Returns counts with no open connections.
    pub fn new(limits: ConnectionLimits) -> Self {
        let (by_listener, by_ip) = Default::default();
        let open = ConnectionCounts {
            limits,
            total: 0,
            by_listener,
            by_ip,
            descriptor_budget: usize::MAX,
            activity: BTreeMap::new(),
            next_id: 0,
            evictions: 0,
        };
        Self { open: Arc::new(Mutex::new(open)), freed: Arc::default() }
    }

    /// Replaces the limits for new connections. Open connections are not closed.
    pub fn set_limits(&self, limits: ConnectionLimits) {
        self.open().limits = limits;
        self.freed.notify_waiters();
    }

    /// Sets the number of connections beyond which a new one evicts the longest idle one. See
    /// [`crate::connection::serve_in_slot`].
    pub fn set_descriptor_budget(&self, connections: usize) {
        self.open().descriptor_budget = connections.max(1);
    }

    /// Counts a connection from `ip` without waiting; `None` if a limit is reached.
    pub fn count(&self, ip: IpAddr) -> Option<ConnectionSlot> {
        self.try_admit("", ip).ok()
    }

    fn open(&self) -> MutexGuard<'_, ConnectionCounts> {
        self.open.lock()
    }

    /// Returns the number of open connections.
    pub fn total(&self) -> usize {
        self.open().total
    }

    /// Counts a connection from `ip` on `listener`, waiting while the node or listener is full. Returns
    /// `None` if the address is at its per-IP limit.
    pub async fn admit(&self, listener: &str, ip: IpAddr) -> Option<ConnectionSlot> {
        let mut has_warned = false;
        loop {
            // The notification is registered before the check, so that a slot freed in between is not missed.
            let freed = self.freed.notified();
            match self.try_admit(listener, ip) {
                Ok(slot) => return Some(slot),
                Err(LimitReached::PerIp) => return None,
                Err(LimitReached::MaxConnections) if !has_warned => {
                    has_warned = true;
                    tracing::warn!(
                        listener,
                        "max.connections is reached: new connections wait until one closes"
                    );
                }
                Err(LimitReached::MaxConnections | LimitReached::Descriptors) => {}
            }
            freed.await;
        }
    }

    fn try_admit(&self, listener: &str, ip: IpAddr) -> Result<ConnectionSlot, LimitReached> {
        let mut open = self.open();
        if !open.has_room(listener) {
            return Err(LimitReached::MaxConnections);
        }

        // A dual-stack listener sees an IPv4 client at its IPv4-mapped address.
        let ip = ip.to_canonical();
        let from_ip = open.by_ip.get(&ip).copied().unwrap_or(0);
        let own_limit = open.limits.per_ip_overrides.get(&ip).copied();
        if from_ip >= own_limit.unwrap_or(open.limits.max_connections_per_ip) {
            return Err(LimitReached::PerIp);
        }

        if open.total >= open.descriptor_budget {
            open.evict();
            return Err(LimitReached::Descriptors);
        }

        let (id, activity) = (open.next_id, Arc::<Activity>::default());
        open.next_id += 1;
        open.activity.insert(id, activity.clone());
        open.total += 1;
        open.by_ip.insert(ip, from_ip + 1);
        *open.by_listener.entry(listener.to_owned()).or_default() += 1;
        Ok(ConnectionSlot { connections: self.clone(), listener: listener.to_owned(), ip, id, activity })
    }
}

impl ConnectionCounts {
    /// Evicts the longest idle connection, unless an evicted one is still closing. The newest quarter is
    /// exempt, so that new connections have time for a first request.
    fn evict(&mut self) {
        if self.activity.len() < self.total {
            return;
        }

        let older = self.activity.iter().take(self.total - self.total / 4);
        let longest_idle =
            older.min_by_key(|(_, activity)| activity.at.load(Ordering::Relaxed)).map(|(id, _)| *id);
        let Some(activity) = longest_idle.and_then(|id| self.activity.remove(&id)) else { return };
        activity.is_evicted.store(true, Ordering::SeqCst);
        activity.waker.get().map(Waker::wake_by_ref);

        if self.evictions.is_multiple_of(1000) {
            tracing::warn!(
                connections = self.total,
                "closing idle connections to stay within the limit of open files; raise ulimit -n"
            );
        }
        self.evictions += 1;
    }

    fn has_room(&self, listener: &str) -> bool {
        let limits = &self.limits;
        let own = self.by_listener.get(listener).copied().unwrap_or(0);
        let is_protected = limits.protected_listener.as_deref() == Some(listener);
        limits.per_listener.get(listener).is_none_or(|limit| own < *limit)
            && (is_protected || self.total < limits.max_connections)
    }
}

impl ConnectionSlot {
    /// Completes when the connection is evicted. Must be polled by the task that will serve the connection.
    pub async fn evicted(&self) {
        std::future::poll_fn(|cx| {
            self.activity.waker.get_or_init(|| cx.waker().clone());
            if self.activity.is_evicted.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut open = self.connections.open();
        open.total -= 1;
        open.activity.remove(&self.id);
        if let Some(own) = open.by_listener.get_mut(&self.listener) {
            *own -= 1;
        }
        if let Some(from_ip) = open.by_ip.get_mut(&self.ip) {
            *from_ip -= 1;
            if *from_ip == 0 {
                open.by_ip.remove(&self.ip);
            }
        }
        drop(open);
        self.connections.freed.notify_waiters();
    }
}

/// Binds `address`. Either wildcard address binds both IPv4 and IPv6 if the system supports IPv6. `backlog`
/// is `socket.listen.backlog.size`.
///
/// # Errors
/// An operating system error, for example if the port is in use.
pub fn bind(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return listen(address, backlog);
    }
    let dual_stack = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port());
    match listen(dual_stack, backlog) {
        // Without IPv6, the address family or the address is unavailable.
        Err(error) if !matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied) => {
            listen(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port()), backlog)
        }
        bound => bound,
    }
}

fn listen(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    base::platform::check_port_is_free(address)?;
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // Some systems default to IPV6_V6ONLY.
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    socket.bind(address)?;
    socket.listen(backlog)
}

/// Runs the accept loop of the listener called `name`. `serve` receives each admitted connection with its
/// slot.
pub async fn accept(
    listener: TcpListener,
    name: &str,
    connections: Connections,
    serve: impl Fn(TcpStream, SocketAddr, ConnectionSlot),
) {
    let reject =
        |peer: SocketAddr| tracing::info!(%peer, "connection rejected: max.connections.per.ip is reached");
    accept_paced(Acceptor::new(listener, None), name, connections, || Duration::ZERO, serve, reject).await;
}

/// Like [`accept`], but sleeps for the duration that `pause` returns before serving each connection. `reject` receives
/// the address of a connection that was closed for `max.connections.per.ip`.
pub async fn accept_paced(
    listener: Acceptor,
    name: &str,
    connections: Connections,
    pause: impl Fn() -> Duration,
    serve: impl Fn(TcpStream, SocketAddr, ConnectionSlot),
    reject: impl Fn(SocketAddr),
) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => match connections.admit(name, peer.ip()).await {
                Some(slot) => {
                    // Responses are written whole, so Nagle's algorithm would only delay them.
                    let _ = stream.set_nodelay(true);
                    let pause = pause();
                    if !pause.is_zero() {
                        tokio::time::sleep(pause).await;
                    }
                    serve(stream, peer, slot);
                }
                None => reject(peer),
            },
            // The process is probably out of file descriptors or memory. Other connections may close during the pause.
            Err(error) => {
                tracing::warn!(%error, "accept failed");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    const A: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 1));
    const B: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

    fn limits(max_connections: usize, max_connections_per_ip: usize) -> ConnectionLimits {
        ConnectionLimits {
            max_connections,
            per_listener: HashMap::new(),
            protected_listener: None,
            max_connections_per_ip,
            per_ip_overrides: HashMap::new(),
        }
    }

    #[test]
    fn connections_are_counted_in_all_and_per_address() {
        let connections = Connections::new(limits(3, 2));
        let count = |ip| connections.try_admit("L", ip);
        let first = count(A).expect("room");
        let _second = count(A).expect("room");
        assert_eq!(count(A).err(), Some(LimitReached::PerIp));
        let _third = count(B).expect("room");
        assert_eq!(count(B).err(), Some(LimitReached::MaxConnections));
        drop(first);
        let _fourth = count(B).expect("room");
        let per_ip_overrides = HashMap::from([(A, 1), (B, 3)]);
        connections.set_limits(ConnectionLimits { per_ip_overrides, ..limits(9, 2) });
        assert_eq!(count(A).err(), Some(LimitReached::PerIp), "its own limit");
        let _fifth = count(B).expect("its own limit");
        assert_eq!(connections.total(), 4);
    }

    #[test]
    fn listeners_have_own_limits_and_the_protected_one_may_exceed_the_nodes() {
        let per_listener = HashMap::from([("CLIENTS".to_owned(), 1), ("BROKERS".to_owned(), 2)]);
        let protected_listener = Some("BROKERS".to_owned());
        let connections =
            Connections::new(ConnectionLimits { per_listener, protected_listener, ..limits(2, 9) });
        let _first = connections.try_admit("CLIENTS", A).expect("room");
        assert_eq!(connections.try_admit("CLIENTS", A).err(), Some(LimitReached::MaxConnections));
        let _second = connections.try_admit("OTHERS", A).expect("room");
        assert_eq!(connections.try_admit("OTHERS", A).err(), Some(LimitReached::MaxConnections));
        let _beyond = [
            connections.try_admit("BROKERS", A).expect("room"),
            connections.try_admit("BROKERS", A).expect("room"),
        ];
        assert_eq!(connections.try_admit("BROKERS", A).err(), Some(LimitReached::MaxConnections));
    }

    #[test]
    fn admission_waits_until_a_connection_closes() {
        let connections = Connections::new(limits(1, 9));
        let first = connections.try_admit("L", A).expect("room");
        let mut second = pin!(connections.admit("L", B));
        let mut third = pin!(connections.admit("L", A));
        let mut context = Context::from_waker(Waker::noop());
        assert!(second.as_mut().poll(&mut context).is_pending());
        assert!(third.as_mut().poll(&mut context).is_pending());
        drop(first);
        let Poll::Ready(Some(_second)) = second.as_mut().poll(&mut context) else { panic!("there is room") };
        assert!(third.as_mut().poll(&mut context).is_pending());
        connections.set_limits(limits(2, 9));
        assert!(third.as_mut().poll(&mut context).is_ready(), "the limit was raised");
    }

    #[tokio::test]
    async fn a_wildcard_address_binds_ipv4_and_ipv6() {
        for any in ["0.0.0.0:0", "[::]:0"] {
            let listener = bind(any.parse().unwrap(), 5).unwrap();
            let port = listener.local_addr().unwrap().port();
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
            let by_v6 = TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await;
            if listener.local_addr().unwrap().is_ipv4() {
                testkit::unsupported("no IPv6 here");
            } else {
                by_v6.unwrap();
            }
        }
    }
}
