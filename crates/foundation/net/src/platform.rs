//! Linux's calls for sending files and for the page cache, each with a [portable](base::platform) fallback.
#![cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "the fallbacks take no hints"))]

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;

use tokio::net::TcpStream;
use wire::piece::FileRange;
#[cfg(target_os = "linux")]
use {base::platform::is_portable, tokio::io::Interest};

/// The bytes of a file that are copied at a time without sendfile.
const CHUNK: usize = 64 * 1024;

/// Writes as much as the socket accepts. With `has_more`, MSG_MORE lets the next write share the last packet.
#[inline]
pub(crate) fn send(stream: &TcpStream, slices: &[IoSlice<'_>], has_more: bool) -> io::Result<usize> {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
        let flags = SendFlags::NOSIGNAL | if has_more { SendFlags::MORE } else { SendFlags::empty() };
        return stream.try_io(Interest::WRITABLE, || {
            Ok(sendmsg(stream, slices, &mut SendAncillaryBuffer::default(), flags)?)
        });
    }
    stream.try_write_vectored(slices)
}

/// Writes up to `length` bytes from the start of a range. Returns 0 at the end of the file.
#[inline]
pub(crate) fn send_file(stream: &TcpStream, range: &FileRange, length: usize) -> io::Result<usize> {
    #[cfg(target_os = "linux")]
    if let Some(file) = range.file.descriptor().filter(|_| !is_portable()) {
        let mut position = range.position;
        return stream.try_io(Interest::WRITABLE, || {
            Ok(rustix::fs::sendfile(stream, file, Some(&mut position), length)?)
        });
    }
    let mut chunk = vec![0; length.min(CHUNK)];
    let count = range.file.read_at(&mut chunk, range.position)?;
    stream.try_write(&chunk[..count])
}

/// Whether a byte is in the page cache. Returns true if the system cannot tell.
pub(crate) fn has_page(file: BorrowedFd<'_>, position: u64) -> bool {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        use rustix::io::{Errno, ReadWriteFlags, preadv2};
        return preadv2(file, &mut [io::IoSliceMut::new(&mut [0])], position, ReadWriteFlags::NOWAIT)
            != Err(Errno::AGAIN);
    }
    true
}

/// Asks the kernel to prefetch a range. This is only a hint: without it, reading the range is slower but still
/// correct.
pub(crate) fn will_need(file: BorrowedFd<'_>, position: u64, length: u64) {
    #[cfg(target_os = "linux")]
    if !is_portable() {
        let _ = rustix::fs::fadvise(
            file,
            position,
            std::num::NonZeroU64::new(length),
            rustix::fs::Advice::WillNeed,
        );
    }
}
