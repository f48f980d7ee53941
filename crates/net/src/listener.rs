//! One listening socket: accepts, counts, and gives each connection its task.
//!
//! Invariants: while the node or the listener has all the connections that it may have, nothing more is accepted; a
//! connection of an address that has too many is closed before a byte of it is read.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;

/// What bounds the connections of a node.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    /// `max.connections` of the whole node, counted over all its listeners.
    pub max_connections: usize,
    /// `max.connections` of single listeners, by name.
    pub per_listener: HashMap<String, usize>,
    /// The listener between brokers, which is served even beyond the limit of the whole node; none where it is the only one.
    pub protected_listener: Option<String>,
    /// `max.connections.per.ip`.
    pub max_connections_per_ip: usize,
    /// `max.connections.per.ip.overrides`: addresses with a limit of their own.
    pub per_ip_overrides: HashMap<IpAddr, usize>,
}

/// Connections open at the moment, shared by the listeners of a node.
#[derive(Clone, Debug)]
pub struct Connections {
    open: Arc<Mutex<Open>>,
    /// There may be room again.
    freed: Arc<Notify>,
}

#[derive(Debug)]
struct Open {
    limits: ConnectionLimits,
    total: usize,
    by_listener: HashMap<String, usize>,
    by_ip: HashMap<IpAddr, usize>,
    /// The connections that the process has descriptors for.
    descriptor_budget: usize,
    /// The connections that were not evicted, in the order of their arrival.
    activity: BTreeMap<u64, Arc<Activity>>,
    next_number: u64,
    evictions: u64,
}

/// When a connection was last used, and the signal that evicts it.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// The monotonic time of its last request; 0 before the first.
    pub(crate) at: AtomicU64,
    pub(crate) is_evicted: AtomicBool,
    pub(crate) waker: OnceLock<Waker>,
}

/// One counted connection; uncounted when dropped.
#[derive(Debug)]
pub struct Counted {
    connections: Connections,
    listener: String,
    ip: IpAddr,
    number: u64,
    pub(crate) activity: Arc<Activity>,
}

/// Why a connection is not served now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Full {
    /// The node or the listener has all that it may have: others wait.
    Here,
    /// Its address has: it is closed.
    Address,
    /// There is no descriptor for it until an evicted connection has closed.
    Descriptors,
}

impl Connections {
    /// None open yet.
    pub fn new(limits: ConnectionLimits) -> Self {
        let (by_listener, by_ip) = Default::default();
        let open = Open {
            limits,
            total: 0,
            by_listener,
            by_ip,
            descriptor_budget: usize::MAX,
            activity: BTreeMap::new(),
            next_number: 0,
            evictions: 0,
        };
        Self { open: Arc::new(Mutex::new(open)), freed: Arc::default() }
    }

    /// Other limits count for connections from now on; those that are open stay.
    pub fn set_limits(&self, limits: ConnectionLimits) {
        self.open().limits = limits;
        self.freed.notify_waiters();
    }

    /// Beyond this number, a new connection evicts the one that has been idle longest; see [`crate::connection::serve_counted`].
    pub fn set_descriptor_budget(&self, connections: usize) {
        self.open().descriptor_budget = connections.max(1);
    }

    /// Counts a connection from `ip` without waiting; `None` if a limit is reached.
    pub fn count(&self, ip: IpAddr) -> Option<Counted> {
        self.try_admit("", ip).ok()
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connections open at the moment.
    pub fn total(&self) -> usize {
        self.open().total
    }

    /// Counts a connection from `ip` that came by `listener`, once there is room for it; `None` when that address has all that
    /// it may have.
    pub async fn admit(&self, listener: &str, ip: IpAddr) -> Option<Counted> {
        let mut waits = false;
        loop {
            // It hears of whatever is freed from here on.
            let freed = self.freed.notified();
            match self.try_admit(listener, ip) {
                Ok(counted) => return Some(counted),
                Err(Full::Address) => return None,
                Err(Full::Here) if !waits => {
                    waits = true;
                    tracing::warn!(listener, "max.connections is reached: others wait until one closes");
                }
                Err(Full::Here | Full::Descriptors) => {}
            }
            freed.await;
        }
    }

    fn try_admit(&self, listener: &str, ip: IpAddr) -> Result<Counted, Full> {
        let mut open = self.open();
        if !open.has_room(listener) {
            return Err(Full::Here);
        }
        let from_ip = open.by_ip.get(&ip).copied().unwrap_or(0);
        let own_limit = open.limits.per_ip_overrides.get(&ip.to_canonical()).copied();
        if from_ip >= own_limit.unwrap_or(open.limits.max_connections_per_ip) {
            return Err(Full::Address);
        }
        if open.total >= open.descriptor_budget {
            open.evict();
            return Err(Full::Descriptors);
        }
        let (number, activity) = (open.next_number, Arc::<Activity>::default());
        open.next_number += 1;
        open.activity.insert(number, activity.clone());
        open.total += 1;
        open.by_ip.insert(ip, from_ip + 1);
        *open.by_listener.entry(listener.to_owned()).or_default() += 1;
        Ok(Counted { connections: self.clone(), listener: listener.to_owned(), ip, number, activity })
    }
}

impl Open {
    /// Evicts the connection that has been idle longest, unless one is closing already. The newest ones get time for a first request.
    fn evict(&mut self) {
        if self.activity.len() < self.total {
            return;
        }
        let older = self.activity.iter().take(self.total - self.total / 4);
        let idlest =
            older.min_by_key(|(_, activity)| activity.at.load(Ordering::Relaxed)).map(|(number, _)| *number);
        let Some(activity) = idlest.and_then(|number| self.activity.remove(&number)) else { return };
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
        limits.per_listener.get(listener).is_none_or(|most| own < *most)
            && (is_protected || self.total < limits.max_connections)
    }
}

impl Counted {
    /// Completes when the connection is evicted. Must be polled by the task that will serve the connection.
    pub async fn evicted(&self) {
        std::future::poll_fn(|cx| {
            self.activity.waker.get_or_init(|| cx.waker().clone());
            if self.activity.is_evicted.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut open = self.connections.open();
        open.total -= 1;
        open.activity.remove(&self.number);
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

/// Binds `address`; every address of the machine, whichever of the two it is written as, means IPv4 and IPv6, where the system
/// has both. `backlog` is `socket.listen.backlog.size`.
///
/// # Errors
/// The operating system's, for example that the port is in use.
pub fn bind(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return listen(address, backlog);
    }
    let of_both = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port());
    match listen(of_both, backlog) {
        // Without IPv6 there is no such family, or no such address.
        Err(error) if !matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied) => {
            listen(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port()), backlog)
        }
        bound => bound,
    }
}

fn listen(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // Some systems are set to IPv6 alone.
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    socket.bind(address)?;
    socket.listen(backlog)
}

/// Accepts for ever on the listener of this name; `serve` gets each connection together with its count.
pub async fn accept(
    listener: TcpListener,
    name: &str,
    connections: Connections,
    serve: impl Fn(TcpStream, SocketAddr, Counted),
) {
    accept_paced(listener, name, connections, || Duration::ZERO, serve).await;
}

/// Like [`accept`], but waits as long as `pause` says before it serves each connection.
pub async fn accept_paced(
    listener: TcpListener,
    name: &str,
    connections: Connections,
    pause: impl Fn() -> Duration,
    serve: impl Fn(TcpStream, SocketAddr, Counted),
) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => match connections.admit(name, peer.ip()).await {
                Some(counted) => {
                    // Replies are written whole, so waiting for more would only delay them.
                    let _ = stream.set_nodelay(true);
                    let pause = pause();
                    if !pause.is_zero() {
                        tokio::time::sleep(pause).await;
                    }
                    serve(stream, peer, counted);
                }
                None => tracing::info!(%peer, "connection refused: its address has too many"),
            },
            // Out of descriptors or memory: others may close in the meantime.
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
        assert_eq!(count(A).err(), Some(Full::Address));
        let _third = count(B).expect("room");
        assert_eq!(count(B).err(), Some(Full::Here));
        drop(first);
        let _fourth = count(B).expect("room");
        let per_ip_overrides = HashMap::from([(A, 1), (B, 3)]);
        connections.set_limits(ConnectionLimits { per_ip_overrides, ..limits(9, 2) });
        assert_eq!(count(A).err(), Some(Full::Address), "its own limit");
        let _fifth = count(B).expect("its own limit");
        assert_eq!(connections.total(), 4);
    }

    #[test]
    fn a_listener_has_a_limit_of_its_own_and_that_between_brokers_is_served_beyond_the_nodes() {
        let per_listener = HashMap::from([("CLIENTS".to_owned(), 1), ("BROKERS".to_owned(), 2)]);
        let protected_listener = Some("BROKERS".to_owned());
        let connections =
            Connections::new(ConnectionLimits { per_listener, protected_listener, ..limits(2, 9) });
        let _first = connections.try_admit("CLIENTS", A).expect("room");
        assert_eq!(connections.try_admit("CLIENTS", A).err(), Some(Full::Here));
        let _second = connections.try_admit("OTHERS", A).expect("room");
        assert_eq!(connections.try_admit("OTHERS", A).err(), Some(Full::Here));
        let _beyond = [
            connections.try_admit("BROKERS", A).expect("room"),
            connections.try_admit("BROKERS", A).expect("room"),
        ];
        assert_eq!(connections.try_admit("BROKERS", A).err(), Some(Full::Here));
    }

    #[test]
    fn who_finds_no_room_is_let_in_when_there_is_some() {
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
    async fn every_address_is_that_of_both_families() {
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
