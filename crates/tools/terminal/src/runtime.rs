//! Runs a command's asynchronous part, and notices signals.

use tokio::signal::unix::{SignalKind, signal};

use crate::failure::{Failure, Result};

/// Runs a tool's asynchronous part to its end.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.map_err(|error| Failure::Error(format!("cannot start threads: {error}")))?.block_on(work)
}

/// Waits for SIGINT or SIGTERM.
pub async fn shutdown_signal() {
    let mut terminate = match signal(SignalKind::terminate()) {
        Ok(terminate) => terminate,
        // Without a handler, the signal's default action ends the process.
        Err(_) => return std::future::pending().await,
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}
