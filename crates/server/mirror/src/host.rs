//! What mirroring needs from its runtime: the `ottla` binary or the simulator.

use std::rc::Rc;

use base::config::Properties;
use base::time::Now;
use futures_util::future::LocalBoxFuture;
use net::peer::PeerError;
use protocol::request::{Request, Response};

/// The clock, the network and the log directories.
pub trait Host {
    /// Returns the time.
    fn now(&self) -> Now;

    /// Completes after this many ms.
    fn sleep(&self, ms: i64) -> LocalBoxFuture<'static, ()>;

    /// Returns a connection to a broker. With a `login` the broker belongs to a source cluster. Without one, the
    /// address is an inter-broker listener of this cluster.
    fn connect(&self, address: &str, login: Option<&Properties>) -> Rc<dyn Connection>;

    /// Writes the checkpoint files of all log directories.
    fn write_checkpoints(&self);

    /// Called when topics have become writable.
    fn on_stopped(&self) {}
}

/// A connection that opens on demand and after failures, and closes when it is dropped.
pub trait Connection {
    /// Sends a request in the highest common version up to `version_max`.
    fn call(
        &self,
        request: Request,
        version_max: i16,
        timeout_ms: i64,
    ) -> LocalBoxFuture<'static, Result<Response, PeerError>>;
}
