//! `sync_file_range`, which no safe library offers.

use std::fs::File;
use std::io;
use std::ops::Range;

/// Starts write-back of a file range without waiting. Waiting would consume a write error, which must stay
/// pending for the next fsync.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the one system call that has no safe form")]
pub(super) fn begin(file: &File, range: Range<u64>) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    if base::platform::is_portable() {
        return Ok(());
    }
    let to_offset = |position: u64| i64::try_from(position).map_err(|_| io::ErrorKind::InvalidInput);
    let (begin, length) = (to_offset(range.start)?, to_offset(range.end - range.start)?);
    // SAFETY: the call takes only integers, and the descriptor is open as long as `file` is borrowed.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), begin, length, libc::SYNC_FILE_RANGE_WRITE) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Does nothing: other systems have no equivalent.
#[cfg(not(target_os = "linux"))]
pub(super) fn begin(_: &File, _: Range<u64>) -> io::Result<()> {
    Ok(())
}
