//! The lines of standard input, in batches.

use std::io::{self, IsTerminal};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use terminal::console::Console;

/// Input that ends within both limits is one batch, so that all of it is checked before any is written.
const FIRST_BATCH_TIME: Duration = Duration::from_secs(1);
const FIRST_BATCH_BYTES: usize = 16 << 20;
const QUEUED_LINES: usize = 256;

/// A line that is not empty, with its number.
pub(super) type Line = (usize, io::Result<Vec<u8>>);

/// Blocking is harmless here: the producer runs on the runtime's worker thread.
pub(super) fn batches() -> impl Iterator<Item = Vec<Line>> {
    let (sender, lines) = mpsc::sync_channel::<Line>(QUEUED_LINES);
    std::thread::spawn(move || {
        let mut input = Console::standard();
        let all = (1..).zip(std::iter::from_fn(|| input.read_line().transpose()));
        all.filter(|(_, line)| !line.as_ref().is_ok_and(Vec::is_empty)).try_for_each(|line| sender.send(line))
    });
    let mut patience = FIRST_BATCH_TIME;
    if io::stdin().is_terminal() {
        eprintln!("Each line is a record. Ctrl-D ends the input.");
        patience = Duration::ZERO;
    }
    std::iter::from_fn(move || {
        let (mut batch, mut bytes) = (vec![lines.recv().ok()?], 0);
        let deadline = Instant::now() + std::mem::take(&mut patience);
        while let Some(left) =
            deadline.checked_duration_since(Instant::now()).filter(|_| bytes < FIRST_BATCH_BYTES)
            && let Ok(line) = lines.recv_timeout(left)
        {
            bytes += size_of::<Line>() + line.1.as_ref().map_or(0, Vec::len);
            batch.push(line);
        }
        batch.extend(lines.try_iter().take(QUEUED_LINES));
        Some(batch)
    })
}
