//! A connection's send queue: vectored writes for memory, and sendfile for file ranges.
//!
//! Bytes are sent in the order queued, since only the front of the queue is consumed. If a file is shorter
//! than its range the connection fails, because the response size has already been sent. Uncached ranges are
//! first loaded by [`crate::read_ahead`].

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, Bytes};
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;
use wire::output::Output;
use wire::piece::{FileRange, Piece};

use crate::platform;
use crate::read_ahead::{ReadAhead, is_in_memory};

/// Cached ranges below this size are copied and written with the preceding bytes, in one system call and
/// packet.
const SENDFILE_MIN_BYTES: usize = 16 * 1024;
/// Maximum bytes per sendfile call, so that one connection does not occupy its thread for long.
const SENDFILE_MAX_BYTES: usize = 1024 * 1024;
/// The same limit while reading from disk, where sending a page takes several times as long.
const SENDFILE_MAX_COLD_BYTES: usize = 128 * 1024;
/// The most pieces in one vectored write.
const SLICES: usize = 64;
/// The plaintext that is encrypted in one step: four full TLS records.
const TLS_CHUNK: usize = 64 * 1024;

thread_local! {
    /// The buffer through which file ranges pass on their way to TLS.
    static PLAINTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; TLS_CHUNK]);
}

/// The send queue of one connection.
#[derive(Default)]
pub struct SendQueue {
    pieces: VecDeque<Piece>,
    length: usize,
    read_ahead: ReadAhead,
    /// Whether TLS holds ciphertext that the socket has not taken yet.
    is_unflushed: bool,
}

/// The result of one attempt to flush the send queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// The queue is empty.
    All,
    /// The socket's send buffer is full.
    Blocked,
    /// The next range is being loaded from disk. The waker is called when it is cached.
    Loading,
    /// The per-call limit was reached, and more is queued.
    Some,
}

impl SendQueue {
    /// Returns the number of bytes queued.
    pub fn len(&self) -> usize {
        self.length
    }

    /// Returns whether nothing is queued and no ciphertext is unflushed.
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty() && !self.is_unflushed
    }

    /// Returns whether the connection is sending cold data from disk.
    pub fn is_behind(&self) -> bool {
        self.read_ahead.is_reading()
    }

    /// Queues one response. Small cached file ranges, and files without a descriptor, are copied into memory
    /// here.
    ///
    /// # Errors
    /// An I/O error from copying such a range.
    pub fn push(&mut self, output: Output) -> io::Result<()> {
        self.length += output.len();
        for piece in output.into_pieces() {
            self.pieces.push_back(match piece {
                Piece::File(range) if is_copied(&range) => Piece::Memory(range.read()?),
                piece => piece,
            });
        }
        Ok(())
    }

    /// Writes as much as the socket accepts. `waker` is called when a range has been loaded from disk.
    ///
    /// # Errors
    /// An I/O error on the socket or a file.
    pub fn send(&mut self, stream: &TcpStream, waker: &Waker) -> io::Result<Sent> {
        while let Some(first) = self.pieces.front() {
            let max_bytes = if self.is_behind() { SENDFILE_MAX_COLD_BYTES } else { SENDFILE_MAX_BYTES };
            let result = match first {
                Piece::Memory(_) => self.send_memory(stream),
                Piece::File(range) if !self.read_ahead.is_ready(range, SENDFILE_MAX_BYTES, waker) => {
                    return Ok(Sent::Loading);
                }
                Piece::File(range) => send_range(range, max_bytes, stream),
            };

            match result {
                Ok(count) => self.advance(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Sent::Blocked),
                Err(error) => return Err(error),
            }

            // With much more to send from files, return, so that the caller can let other connections run.
            if matches!(self.pieces.front(), Some(Piece::File(_))) && self.length > max_bytes {
                return Ok(Sent::Some);
            }
        }
        Ok(Sent::All)
    }

    /// Like [`SendQueue::send`], through TLS. At most one chunk per connection is held as ciphertext.
    pub(crate) fn poll_encrypt(
        &mut self,
        mut tls: Pin<&mut impl AsyncWrite>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Sent>> {
        // One call writes about this many bytes at most, and then returns `Sent::Some` if more is queued.
        let mut left = SENDFILE_MAX_COLD_BYTES;
        loop {
            // The previous chunk must reach the socket before the next is encrypted, so that ciphertext does not pile
            // up.
            ready!(tls.as_mut().poll_flush(cx))?;
            self.is_unflushed = false;

            let count = ready!(match self.pieces.front() {
                None => return Poll::Ready(Ok(Sent::All)),
                Some(_) if left == 0 => return Poll::Ready(Ok(Sent::Some)),
                Some(Piece::Memory(_)) => {
                    let mut slices = [IoSlice::new(&[]); SLICES];
                    let count = self.gather(&mut slices);
                    tls.as_mut().poll_write_vectored(cx, &slices[..count])
                }

                // A range that is not in the page cache is loaded in the background, so that the read below does not
                // block this thread.
                Some(Piece::File(range))
                    if !self.read_ahead.is_ready(range, SENDFILE_MAX_BYTES, cx.waker()) =>
                    return Poll::Ready(Ok(Sent::Loading)),
                Some(Piece::File(range)) => PLAINTEXT.with_borrow_mut(|chunk| {
                    match range.file.read_at(&mut chunk[..range.length.min(TLS_CHUNK)], range.position)? {
                        0 => Poll::Ready(Err(truncated())),
                        count => tls.as_mut().poll_write(cx, &chunk[..count]),
                    }
                }),
            })?;

            self.is_unflushed = true;
            self.advance(count);
            left = left.saturating_sub(count);
        }
    }

    /// Fills `slices` with the leading pieces that are in memory and returns their number.
    #[inline]
    fn gather<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut count = 0;
        for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
            let Piece::Memory(bytes) = piece else { break };
            *slice = IoSlice::new(bytes);
            count += 1;
        }
        count
    }

    fn send_memory(&self, stream: &TcpStream) -> io::Result<usize> {
        let mut slices = [IoSlice::new(&[]); SLICES];
        let count = self.gather(&mut slices);
        platform::send(stream, &slices[..count], self.pieces.len() > count)
    }

    /// Removes `count` sent bytes from the front of the queue.
    fn advance(&mut self, mut count: usize) {
        self.length -= count;
        while count > 0 {
            let first = self.pieces.front_mut().expect("what was sent was queued");
            let step = count.min(first.len());
            count -= step;
            match first {
                Piece::Memory(bytes) => Bytes::advance(bytes, step),
                Piece::File(range) => {
                    range.position += step as u64;
                    range.length -= step;
                }
            }
            if first.is_empty() {
                self.pieces.pop_front();
                self.read_ahead.sent();
            }
        }
    }
}

/// Returns whether a range is copied into memory instead of being sent with sendfile.
fn is_copied(range: &FileRange) -> bool {
    range.file.descriptor().is_none() || (range.length < SENDFILE_MIN_BYTES && is_in_memory(range))
}

fn send_range(range: &FileRange, max_bytes: usize, stream: &TcpStream) -> io::Result<usize> {
    let count = platform::send_file(stream, range, range.length.min(max_bytes))?;
    if count == 0 { Err(truncated()) } else { Ok(count) }
}

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "a segment was truncated while it was being sent")
}
