//! Decides what a panic ends: a request, a query or task, a service, or the process.
//!
//! Invariant: the hook that [`abort_by_default`] installs aborts the process, unless the panic happens inside
//! [`catch`], or on a thread that has called [`unwind_on_this_thread`] or [`report_to`]. A panic while a
//! Kafka request or replication is handled therefore aborts, so that half-updated state is not served. The
//! node's HTTP handlers share the network threads, but run inside [`catch`] and respond with status 500. The
//! test `a_thread_that_has_not_opted_in_aborts_the_process` checks the default, not which threads opt in.
//!
//! Each thread must opt in itself, as those of service runtimes, stream tasks and tiered storage I/O do,
//! because they own no broker state. A spawned thread does not inherit the opt-in, and [`catch`] does not
//! cover tasks that its future spawns. `catch_unwind` alone is no opt-in, because the hook runs before
//! unwinding. Connect installs a second hook, which handles panics on connector and task threads without
//! calling this one, so those do not abort either.
#![expect(clippy::disallowed_methods, reason = "failpoints are files, and the test starts a process")]

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::task::Poll;

use tokio::sync::Notify;

/// What a panic on this thread leads to.
#[derive(Clone)]
enum Policy {
    Abort,
    Unwind,
    Restart(Arc<Notify>),
}

thread_local! {
    static POLICY: RefCell<Policy> = const { RefCell::new(Policy::Abort) };
}

/// Installs the panic hook of a process that may run a broker.
pub fn abort_by_default() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        report(info);
        match POLICY.try_with(|policy| policy.borrow().clone()) {
            Ok(Policy::Unwind) => {}
            Ok(Policy::Restart(supervisor)) => supervisor.notify_one(),
            Ok(Policy::Abort) | Err(_) => std::process::abort(),
        }
    }));
}

/// Lets panics unwind on this thread, whose owner handles them.
pub fn unwind_on_this_thread() {
    POLICY.set(Policy::Unwind);
}

/// Lets panics unwind on this thread, and notifies the supervisor of each.
pub fn report_to(supervisor: &Arc<Notify>) {
    POLICY.set(Policy::Restart(supervisor.clone()));
}

/// Returns `None` if the future panics.
pub async fn catch<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut future = std::pin::pin!(future);
    std::future::poll_fn(|context| {
        let outer = POLICY.replace(Policy::Unwind);
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context)));
        POLICY.set(outer);
        polled.map_or(Poll::Ready(None), |polled| polled.map(Some))
    })
    .await
}

/// Lets tests plant a panic in any build.
///
/// # Panics
/// If the directory that `OTTLA_FAILPOINTS` names has the file `NAME.panic`, which is removed.
pub fn failpoint(name: &str) {
    static DIRECTORY: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| std::env::var_os("OTTLA_FAILPOINTS").map(Into::into));
    if let Some(directory) = &*DIRECTORY {
        assert!(std::fs::remove_file(directory.join(format!("{name}.panic"))).is_err(), "failpoint {name}");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn a_thread_that_has_not_opted_in_aborts_the_process() {
        if std::env::var_os("PANIC_CHILD").is_some() {
            super::abort_by_default();
            let _ = std::thread::spawn(|| panic!("broken invariant")).join();
            std::process::exit(0);
        }
        let child = std::process::Command::new(std::env::current_exe().unwrap())
            .arg("has_not_opted_in")
            .env("PANIC_CHILD", "1")
            .current_dir(std::env::temp_dir())
            .output();
        assert_eq!(child.unwrap().status.signal(), Some(6));
    }
}
