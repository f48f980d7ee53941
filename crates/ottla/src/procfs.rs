//! Linux's `/proc` and `/sys`.

use std::path::Path;

/// Returns the text of a file there. A [portable](base::platform) process has none.
pub fn read(path: impl AsRef<Path>) -> Option<String> {
    if base::platform::is_portable() { None } else { std::fs::read_to_string(path).ok() }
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
