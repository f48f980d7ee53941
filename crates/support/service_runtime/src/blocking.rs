//! Long computations inside a task.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs work that can take long. On a worker of the runtime, another thread takes over its other tasks meanwhile.
pub fn off_workers<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
