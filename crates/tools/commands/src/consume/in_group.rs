//! `ottla consume --group`.
//!
//! Invariant: records are committed only after standard output has taken them, and the member leaves its group however
//! reading ends. The test `a_group_commits_only_what_was_printed` checks both.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use operations::records::GroupReader;
use operations::{Error, Result};
use tokio::signal::unix::{SignalKind, signal};

use super::printer::Printer;
use super::waiting::Deadline;
use crate::output::{self, Written};

/// How long after a signal the current records may take to be printed and committed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Why reading has ended.
enum End {
    Done,
    PipeClosed,
    Signal(SignalKind),
}

/// Prints up to `limit` records.
pub(super) async fn run(
    mut reader: GroupReader,
    printer: Printer<'_>,
    limit: usize,
    deadline: Deadline,
) -> Result<()> {
    let end = print_until_signal(&mut reader, printer, limit, deadline).await;
    reader.take_warnings().iter().for_each(output::warn);
    let leave_result = reader.leave().await;
    match end? {
        End::Done => leave_result,
        End::PipeClosed => std::process::exit(output::CLOSED_PIPE_STATUS),
        End::Signal(kind) => std::process::exit(128 + kind.as_raw_value()),
    }
}

async fn print_until_signal(
    reader: &mut GroupReader,
    printer: Printer<'_>,
    limit: usize,
    deadline: Deadline,
) -> Result<End> {
    let listen =
        |kind| signal(kind).map_err(|error| Error::invalid(format!("cannot handle signals: {error}")));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;

    let remaining = Cell::new(limit);
    let mut printing = pin!(print(reader, printer, &remaining, deadline));
    let kind = tokio::select! {
        end = &mut printing => return end,
        _ = interrupt.recv() => SignalKind::interrupt(),
        _ = terminate.recv() => SignalKind::terminate(),
    };

    // With no records remaining, the printing loop commits what it has printed and ends.
    remaining.set(0);
    if let Ok(Err(error)) = tokio::time::timeout(STOP_TIMEOUT, printing).await {
        return Err(error);
    }
    Ok(End::Signal(kind))
}

async fn print(
    reader: &mut GroupReader,
    mut printer: Printer<'_>,
    remaining: &Cell<usize>,
    deadline: Deadline,
) -> Result<End> {
    while let Some(records) = reader.next(remaining.get()).await? {
        reader.take_warnings().iter().for_each(output::warn);
        remaining.set(remaining.get().saturating_sub(records.len()));
        let mut text = String::new();
        for record in &records {
            printer.push_record(&mut text, reader.decoder(record)?, record);
        }
        if !text.is_empty() {
            // The write runs on another thread, so that a full pipe does not delay the handling of a signal.
            let write = tokio::task::spawn_blocking(move || output::try_write(text.as_bytes()));
            if write.await.expect("a panic ends the process")? == Written::PipeClosed {
                return Ok(End::PipeClosed);
            }
        }
        reader.commit().await?;
        if remaining.get() > 0 {
            deadline.check()?;
        }
    }
    Ok(End::Done)
}
