//! What the threads of a service tell its supervisor about themselves, in datagrams on a socket of their own.
//!
//! The allocator and a signal handler send `Refused` and `Aborted`, so sending those neither allocates nor locks.

use std::os::unix::net::UnixDatagram;
use std::sync::OnceLock;

/// The size of a datagram's header: the kind of event, the thread's id and a number of bytes. The name of the work
/// follows.
const HEADER: usize = 1 + 4 + 8;
pub const DATAGRAM_MAX: usize = 64 << 10;

static SUPERVISOR: OnceLock<UnixDatagram> = OnceLock::new();

/// What happened on a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event<'a> {
    /// The thread runs this work from now on.
    Entered(&'a str),
    /// The suspension of this work has ended.
    Resumed(&'a str),
    /// An allocation of this size would exceed the limit. The thread waits to be killed.
    Refused(u64),
    /// The thread aborts the process, as after a stack overflow.
    Aborted,
}

impl<'a> Event<'a> {
    /// Returns the id of the thread and its event.
    pub fn decode(datagram: &'a [u8]) -> Option<(u32, Self)> {
        let (header, work) = datagram.split_first_chunk::<HEADER>()?;
        let event = match header[0] {
            0 => Self::Entered(str::from_utf8(work).ok()?),
            1 => Self::Resumed(str::from_utf8(work).ok()?),
            2 => Self::Refused(u64::from_be_bytes(*header.last_chunk()?)),
            _ => Self::Aborted,
        };
        Some((u32::from_be_bytes(*header[1..].first_chunk()?), event))
    }

    /// Sends the event, and returns whether there is a supervisor that got it.
    pub fn send(self) -> bool {
        let Some(socket) = SUPERVISOR.get() else { return false };
        let (kind, bytes, work) = match self {
            Self::Entered(work) => (0, 0, work),
            Self::Resumed(work) => (1, 0, work),
            Self::Refused(bytes) => (2, bytes, ""),
            Self::Aborted => (3, 0, ""),
        };

        let mut header = [kind; HEADER];
        header[1..5].copy_from_slice(&thread_id().to_be_bytes());
        header[5..].copy_from_slice(&bytes.to_be_bytes());
        match work {
            "" => socket.send(&header).is_ok(),
            _ => socket.send(&[&header, work.as_bytes()].concat()).is_ok(),
        }
    }
}

/// Sends the events of this process to the socket from now on.
#[expect(unsafe_code, reason = "the standard library has no signal handlers")]
pub fn connect(socket: UnixDatagram) {
    extern "C" fn aborted(signal: libc::c_int) {
        Event::Aborted.send();
        // SAFETY: both calls are async-signal-safe, and only restore and trigger the default action.
        unsafe {
            libc::signal(signal, libc::SIG_DFL);
            libc::raise(signal);
        }
    }

    let _ = SUPERVISOR.set(socket);
    // SAFETY: the handler reads an initialized static and makes system calls.
    unsafe { libc::signal(libc::SIGABRT, aborted as *const () as libc::sighandler_t) };

    // Page faults are the evidence of a thread's memory, and a huge page would count as one.
    #[cfg(target_os = "linux")]
    // SAFETY: this option takes no pointer.
    unsafe {
        libc::prctl(libc::PR_SET_THP_DISABLE, 1_usize, 0_usize, 0_usize, 0_usize)
    };
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the standard library does not reveal the kernel's id")]
fn thread_id() -> u32 {
    // SAFETY: the call has no arguments and cannot fail.
    unsafe { libc::syscall(libc::SYS_gettid) as u32 }
}

/// Returns no id, because without `/proc` the supervisor has no use for one.
#[cfg(not(target_os = "linux"))]
fn thread_id() -> u32 {
    0
}
