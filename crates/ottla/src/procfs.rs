//! Linux's `/proc` and `/sys`.

use std::io;
use std::path::{Path, PathBuf};

/// Returns the text of a file below `/proc` or `/sys`. Returns `None` in a [portable](base::platform) process.
pub fn read(path: impl AsRef<Path>) -> Option<String> {
    if base::platform::is_portable() { None } else { std::fs::read_to_string(path).ok() }
}

/// Returns the path of this program. Without `/proc`, as in a `chroot`, that is the name with which it was started.
pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe().or_else(|error| std::env::args_os().next().map(PathBuf::from).ok_or(error))
}

/// Returns the unit of the memory sizes in `/proc`, in bytes.
pub fn page_size() -> u64 {
    sysconf(libc::_SC_PAGESIZE)
}

/// Returns the unit of the CPU times in `/proc`.
pub fn clock_ticks_per_second() -> u64 {
    sysconf(libc::_SC_CLK_TCK)
}

#[expect(unsafe_code, reason = "`rustix::param` reads the vDSO, which crashes under Valgrind")]
fn sysconf(name: libc::c_int) -> u64 {
    // SAFETY: `sysconf` has no preconditions.
    u64::try_from(unsafe { libc::sysconf(name) }).expect("POSIX requires this value")
}
