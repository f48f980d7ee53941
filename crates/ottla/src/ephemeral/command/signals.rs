//! Passes the signals of this process on to one child. This process has one thread.

#![expect(unsafe_code, reason = "no safe wrapper tells who sent a signal, or whether it is ignored")]

use std::io;
use std::process::{Command, ExitStatus};
use std::ptr::{null, null_mut};
use std::sync::atomic::{AtomicI32, Ordering};

use libc::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, c_int};

const FORWARDED: [c_int; 6] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];

/// The child's process id while it runs, and otherwise 0.
static CHILD: AtomicI32 = AtomicI32::new(0);
/// The last signal that arrived without a child, or 0.
static PENDING: AtomicI32 = AtomicI32::new(0);

/// Runs the command to its end. Afterwards the forwarded signals have no effect.
pub(super) fn run_with_our_signals(command: &mut Command) -> io::Result<ExitStatus> {
    FORWARDED.into_iter().for_each(forward_unless_ignored);
    #[cfg(target_os = "linux")]
    die_with_this_process(command);

    // A signal that arrives before the child's id is stored is kept in `PENDING`, and sent afterwards.
    let mut child = command.spawn()?;
    CHILD.store(child.id().cast_signed(), Ordering::SeqCst);
    match PENDING.load(Ordering::SeqCst) {
        0 => {}
        signal => send(signal),
    }
    let status = child.wait();
    CHILD.store(0, Ordering::SeqCst);
    status
}

pub(super) fn die_of_interrupt() {
    // SAFETY: the default action needs no handler.
    unsafe {
        libc::signal(SIGINT, libc::SIG_DFL);
        libc::raise(SIGINT);
    }
}

/// Installs the forwarding handler. A signal that is ignored, as under `nohup`, stays ignored, also for the child.
fn forward_unless_ignored(signal: c_int) {
    // SAFETY: all zeros are a valid `sigaction`, and the handler uses only atomics and `kill`, which are async-signal-safe.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, null(), &raw mut action);
        if action.sa_sigaction != libc::SIG_IGN {
            action.sa_sigaction = forward as *const () as libc::sighandler_t;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
            libc::sigaction(signal, &raw const action, null_mut());
        }
    }
}

extern "C" fn forward(signal: c_int, info: &libc::siginfo_t, _: *mut libc::c_void) {
    #[cfg(target_os = "linux")]
    let is_from_kernel = info.si_code == libc::SI_KERNEL;
    #[cfg(not(target_os = "linux"))]
    let is_from_kernel = info.si_pid == 0;
    // Ctrl-C and Ctrl-\ are not forwarded: the terminal sends them to the child too, and many test runners skip their
    // cleanup at a second Ctrl-C.
    let is_key = is_from_kernel && [SIGINT, SIGQUIT].contains(&signal);
    if !is_key || CHILD.load(Ordering::SeqCst) == 0 {
        send(signal);
    }
}

fn send(signal: c_int) {
    match CHILD.load(Ordering::SeqCst) {
        0 => PENDING.store(signal, Ordering::SeqCst),
        // SAFETY: `kill` takes no pointer.
        child => _ = unsafe { libc::kill(child, signal) },
    }
}

/// Has the kernel kill the child when this process dies, because SIGKILL cannot be forwarded.
#[cfg(target_os = "linux")]
fn die_with_this_process(command: &mut Command) {
    use std::os::unix::process::CommandExt;

    use rustix::process::{Signal, set_parent_process_death_signal};

    // SAFETY: the closure makes one system call.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
}
