//! Runs a broker's cluster mirrors on one thread, which also drives their connections.

mod login;
mod msk_token;

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use base::config::Properties;
use base::time::Now;
use broker::broker::Broker;
use broker::log_dirs::LogDirs;
use futures_util::future::{FutureExt, LocalBoxFuture};
use net::clock::SystemClock;
use net::connection::Limits;
use net::memory_permits::Permits;
use net::peer::{Call, Peer, PeerError, Route};
use net::peer_driver::keep_secured;
use net::socket_options::SocketOptions;
use protocol::request::{Request, Response};
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, LocalSet};

use super::security::NodeSecurity;
use login::Login;

/// The limit is high because a fetch response has at least one batch, whatever its size.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// The mirrors' thread, which sleeps while there is no mirror.
pub struct MirrorThread {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

struct NodeHost {
    broker: Arc<Broker>,
    dirs: Arc<LogDirs>,
    security: Arc<NodeSecurity>,
    clock: SystemClock,
    limits: Limits,
}

struct PeerConnection {
    peer: Arc<Peer>,
    clock: SystemClock,
    task: AbortHandle,
}

impl MirrorThread {
    /// Starts the thread. `listener` is the inter-broker listener.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(
        broker: Arc<Broker>,
        dirs: Arc<LogDirs>,
        listener: String,
        security: Arc<NodeSecurity>,
        clock: SystemClock,
    ) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name("mirrors".to_owned()).spawn(move || {
            let max_idle_ms = broker.config().connections_max_idle_ms;
            let limits = Limits {
                request_max_bytes: RESPONSE_BYTES_MAX,
                max_idle_ms,
                permits: Permits::new(RESPONSE_BYTES_MAX),
            };
            let host = Rc::new(NodeHost { broker: broker.clone(), dirs, security, clock, limits });

            let tasks = LocalSet::new();
            tasks.spawn_local(mirror::run(broker, listener, host));
            let _ = tasks.block_on(&runtime, stopped);
            // A name lookup must not delay the shutdown.
            runtime.shutdown_background();
        })?;
        Ok(Self { stop, thread })
    }

    /// Stops mirroring on this broker. The next leaders of the partitions continue it.
    pub fn stop(self) {
        drop(self.stop);
        // A thread that panicked has aborted the process already.
        let _ = self.thread.join();
    }
}

impl mirror::Host for NodeHost {
    fn now(&self) -> Now {
        self.clock.now()
    }

    fn sleep(&self, ms: i64) -> LocalBoxFuture<'static, ()> {
        tokio::time::sleep(Duration::from_millis(ms.try_into().unwrap_or(0))).boxed_local()
    }

    fn connect(&self, address: &str, login: Option<&Properties>) -> Rc<dyn mirror::Connection> {
        let peer = Peer::new(address, reports::mirrors::CLIENT_ID);
        let (clock, limits) = (self.clock, self.limits.clone());
        let login = login.map(|settings| Login::new(address, settings.clone(), self.broker.layers()));
        let (security, driven) = (self.security.clone(), peer.clone());
        // The kernel's autotuning sizes the socket buffers, because a distant cluster needs large ones.
        let sockets = SocketOptions::default();

        let task = tokio::task::spawn_local(async move {
            let Some(login) = login else {
                return keep_secured(driven, limits, clock, sockets, || {
                    security.current().connector(Route::InterBroker)
                })
                .await;
            };
            let keys = RefCell::new(login.aws_keys().await);
            let connection =
                keep_secured(driven, limits, clock, sockets, || login.connector(keys.borrow().as_ref()));
            tokio::join!(connection, login.renew_aws_keys(&keys));
        });
        Rc::new(PeerConnection { peer, clock, task: task.abort_handle() })
    }

    fn on_stopped(&self) {
        // The topics that have just become writable may hold connectors and queries, for which a service must start.
        service_runtime::supervisor::look_for_work();
    }

    fn write_checkpoints(&self) {
        self.dirs.write_checkpoints(&self.broker);
    }
}

impl mirror::Connection for PeerConnection {
    fn call(
        &self,
        request: Request,
        version_max: i16,
        timeout_ms: i64,
    ) -> LocalBoxFuture<'static, Result<Response, PeerError>> {
        let (sender, receiver) = oneshot::channel();
        self.peer.limit_version(request.api_key(), version_max);
        let on_response = Box::new(move |response| _ = sender.send(response));
        self.peer.call(Call { request, deadline: self.clock.mono().plus_ms(timeout_ms), on_response });
        async {
            receiver.await.unwrap_or_else(|_| Err(PeerError::Lost("the connection was closed".to_owned())))
        }
        .boxed_local()
    }
}

impl Drop for PeerConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}
