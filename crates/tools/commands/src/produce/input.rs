//! The lines of standard input, in batches.

use std::io::{self, IsTerminal};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use operations::{Error, Result};
use terminal::console::Console;

/// Input that ends within both limits is one batch, so that all of it is checked before any is written.
const FIRST_BATCH_TIME: Duration = Duration::from_secs(1);
const FIRST_BATCH_BYTES: usize = 16 << 20;
const LATER_BATCH_BYTES: usize = 64 << 10;
const QUEUED_LINES: usize = 256;

/// A line that is not empty, with its number.
pub(super) type Line = (usize, Vec<u8>);

#[derive(Clone, Default)]
pub(super) struct Batch {
    pub(super) lines: Vec<Line>,
    pub(super) is_last: bool,
}

pub(super) struct Input {
    lines: Receiver<io::Result<Line>>,
    /// How long the next batch waits for more lines.
    linger: Duration,
}

impl Input {
    /// Starts the thread that reads standard input. With a delimiter, a "line" is the text up to the next delimiter.
    pub(super) fn open(delimiter: Option<String>) -> Self {
        let mut linger = FIRST_BATCH_TIME;
        if io::stdin().is_terminal() {
            eprintln!("Each line is a record. Ctrl-D ends the input.");
            linger = Duration::ZERO;
        }
        let (sender, lines) = mpsc::sync_channel(QUEUED_LINES);
        std::thread::spawn(move || {
            if let Err(error) = read(delimiter.as_deref(), &sender) {
                // Without a receiver, the command has failed already.
                let _ = sender.send(Err(error));
            }
        });
        Self { lines, linger }
    }

    /// Waits for the next batch of lines. Blocking is harmless here, because the producer runs on the runtime's worker
    /// thread.
    pub(super) fn next_batch(&mut self) -> Result<Batch> {
        let mut next = self.lines.recv().map_err(RecvTimeoutError::from);
        let bytes_max = if self.linger.is_zero() { LATER_BATCH_BYTES } else { FIRST_BATCH_BYTES };
        let deadline = Instant::now() + std::mem::take(&mut self.linger);

        let mut batch = Batch::default();
        let mut bytes = 0;
        loop {
            let line = match next {
                Ok(line) => {
                    line.map_err(|error| Error::invalid(format!("cannot read standard input: {error}")))?
                }
                Err(error) => return Ok(Batch { is_last: error == RecvTimeoutError::Disconnected, ..batch }),
            };
            bytes += size_of::<Line>() + line.1.len();
            batch.lines.push(line);
            if bytes >= bytes_max {
                return Ok(batch);
            }
            next = self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        }
    }
}

fn read(delimiter: Option<&str>, sender: &SyncSender<io::Result<Line>>) -> io::Result<()> {
    let send = |number: usize, line: Vec<u8>| {
        if line.is_empty() { Ok(()) } else { sender.send(Ok((number, line))).map_err(io::Error::other) }
    };

    let mut console = Console::standard();
    let mut pending = Vec::new();
    let mut number = 0;
    while let Some(line) = console.read_line()? {
        number += 1;
        let Some(delimiter) = delimiter else {
            send(number, line)?;
            continue;
        };

        // A delimiter may span lines, so the search begins within the end of the pending text.
        let mut searched = pending.len().saturating_sub(delimiter.len());
        let mut start = 0;
        pending.extend(line);
        pending.push(b'\n');
        while let Some(distance) = find(&pending[searched..], delimiter) {
            send(number, without_outer_breaks(&pending[start..searched + distance]))?;
            searched += distance + delimiter.len();
            start = searched;
        }
        pending.drain(..start);
    }
    send(number, without_outer_breaks(&pending))
}

/// Returns where a separator, which is not empty, first occurs.
pub(super) fn find(bytes: &[u8], separator: &str) -> Option<usize> {
    bytes.windows(separator.len()).position(|window| window == separator.as_bytes())
}

fn without_outer_breaks(mut text: &[u8]) -> Vec<u8> {
    while let [b'\n', rest @ ..] | [rest @ .., b'\n'] = text {
        text = rest;
    }
    text.to_vec()
}
