//! The signals that stop a node.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGTERM and SIGINT. Tokio never removes a handler, and discards a signal that has no receiver, so one value
/// must live from startup to shutdown. The default installs nothing: a signal then ends the process.
#[derive(Default)]
pub struct StopSignals(Option<[Signal; 2]>);

impl StopSignals {
    pub fn install() -> io::Result<Self> {
        Ok(Self(Some([signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?])))
    }

    /// Waits for a signal, which may have arrived before the call.
    pub async fn received(&mut self) {
        let Some([terminate, interrupt]) = &mut self.0 else { return std::future::pending().await };
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    }
}
