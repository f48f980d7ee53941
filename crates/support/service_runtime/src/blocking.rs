//! Long computations inside a task.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs work that can take long. If the caller is a worker of a multi-threaded runtime, another thread takes over that
/// worker's other tasks meanwhile.
pub fn off_workers<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
