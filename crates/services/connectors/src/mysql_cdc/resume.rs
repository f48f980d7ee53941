//! Finds a stored position in a server's binlog: by file and offset on the server that it came from, and by GTID on any other.

use std::ops::Range;

use connect::{Error, Result};

use super::binlog::{self, Binlog, Coordinates};
use super::catalog::literal;
use super::config::Settings;
use super::connection::{Connection, text};
use super::gtid::{Gtid, GtidSet};
use super::position::{Position, Server};

/// The limit for [`Position::skipped`], which must fit in an offset.
const SKIPPED_MAX: usize = 5000;

pub(super) enum Resumption {
    At(Position),
    /// Why the server cannot supply exactly the changes after the position.
    Gap(String),
}

pub(super) async fn resume(
    stored: &Position,
    connection: &mut Connection,
    server: &Server,
    settings: &Settings,
) -> Result<Resumption> {
    let gtids = stored.gtids.as_ref().filter(|gtids| !gtids.is_empty());
    match (&stored.server, gtids) {
        (Some(other), None) if *other != server.id => Ok(Resumption::Gap(format!(
            "the offset {} belongs to the server {other}, but this is {}, and the offset has no GTIDs",
            stored.at, server.id
        ))),
        (Some(other), Some(gtids)) if *other != server.id => {
            by_gtids(stored, gtids, connection, server, settings).await
        }
        // Debezium's offsets name no server.
        (None, Some(gtids)) => match by_coordinates(stored, connection, server, settings).await? {
            Resumption::At(found)
                if found.gtids.as_ref().is_some_and(|found_gtids| found_gtids.ends_like(gtids)) =>
            {
                Ok(Resumption::At(found))
            }
            _ => by_gtids(stored, gtids, connection, server, settings).await,
        },
        _ => by_coordinates(stored, connection, server, settings).await,
    }
}

/// Resumes at the stored file and offset, after checking that the binlog still has the same event there.
async fn by_coordinates(
    stored: &Position,
    connection: &mut Connection,
    server: &Server,
    settings: &Settings,
) -> Result<Resumption> {
    let at = &stored.at;
    let Some(end) = binlog::files(connection).await?.into_iter().find(|end| end.file == at.file) else {
        return Ok(Resumption::Gap(format!("the binlog at {at} was purged, and with it the changes since")));
    };
    if end < *at {
        return Ok(Resumption::Gap(format!(
            "the binlog ends before the offset {at}: it was reset or lost its end in a crash"
        )));
    }

    // The shortcut needs the fingerprint of the last event, and an offset that has GTIDs exactly if the server assigns
    // them. An error of the read leads to the full search below.
    if let Some(last) = stored.last_event.filter(|_| stored.gtids.is_some() == server.has_gtids) {
        // Checking only the last event avoids reading the whole file. The read fails if no event starts there.
        let mut binlog = Binlog::scan(settings, &Coordinates { offset: last.start, ..at.clone() }).await?;
        while let Ok(Some(_)) = binlog.next_before(at).await {}
        if binlog.last_event == Some(last) {
            return Ok(Resumption::At(Position { server: Some(server.id.clone()), ..stored.clone() }));
        }
    }

    // The full search reads the file from its start up to `at`. That shows whether an event still ends there, and
    // which GTIDs precede it.
    let found = identify(at, connection, server, settings).await?;
    if found.at != *at || stored.last_event.is_some_and(|last| found.last_event != Some(last)) {
        return Ok(Resumption::Gap(format!(
            "the position {at} is gone: the binlog has other events there, so it was reset or belongs to another server"
        )));
    }

    // The stored GTIDs are kept while they include transactions after this position, which are to be skipped.
    let gtids = stored.gtids.clone().filter(|_| !stored.skipped.is_empty()).or(found.gtids);
    Ok(Resumption::At(Position {
        gtids,
        server: found.server,
        last_event: found.last_event,
        ..stored.clone()
    }))
}

/// Reads a file up to the first event boundary at or after `at`, and returns that position with its GTIDs and its fingerprint.
pub(super) async fn identify(
    at: &Coordinates,
    connection: &mut Connection,
    server: &Server,
    settings: &Settings,
) -> Result<Position> {
    let mut gtids = if server.has_gtids { Some(gtids_before(&at.file, connection).await?) } else { None };
    let mut binlog = Binlog::scan(settings, &Coordinates::start_of(&at.file)).await?;
    while let Some(event) = binlog.next_before(at).await? {
        if let (Some(gtids), Some(gtid)) = (&mut gtids, Gtid::of(&event)) {
            gtids.insert(&gtid);
        }
    }

    // The end of a closed file is the start of the next.
    let at = if binlog.end.file == at.file { binlog.end } else { at.clone() };
    Ok(Position {
        at,
        server: Some(server.id.clone()),
        last_event: binlog.last_event,
        gtids,
        ..Position::default()
    })
}

/// Returns the transactions that the server had applied before it started a file, or has applied without logging them.
async fn gtids_before(file: &str, connection: &mut Connection) -> Result<GtidSet> {
    let all = if connection.is_mariadb {
        connection
            .query(&format!("SELECT BINLOG_GTID_POS({}, 4)", literal(file)))
            .await?
            .pop()
            .and_then(|mut row| row.pop()?)
    } else {
        let purged = connection.query("SELECT @@global.gtid_purged").await?;
        let events = connection.query(&format!("SHOW BINLOG EVENTS IN {} LIMIT 2", literal(file))).await?;
        let previous = events.iter().find(|row| text(row, 2) == "Previous_gtids");
        previous
            .zip(purged.first())
            .map(|(previous, purged)| format!("{},{}", text(previous, 5), text(purged, 0)))
    };
    all.as_deref()
        .and_then(GtidSet::parse)
        .ok_or_else(|| Error::fatal(format!("cannot read the GTIDs at the start of {file}")))
}

/// Finds the first transaction that is not in `captured`. A replica may have logged some captured transactions after
/// that one, and those become [`Position::skipped`].
async fn by_gtids(
    stored: &Position,
    captured: &GtidSet,
    connection: &mut Connection,
    server: &Server,
    settings: &Settings,
) -> Result<Resumption> {
    let gap = |why: &str| {
        Ok(Resumption::Gap(format!(
            "cannot resume after the GTIDs {captured} on the server {}: {why}",
            server.id
        )))
    };
    if !server.has_gtids {
        return gap("it does not have gtid_mode=ON");
    }

    // The search starts in the newest file before which all transactions were captured.
    let (mut files, end) = (binlog::files(connection).await?, Position::newest(connection).await?);
    let (mut binlog, mut seen) = loop {
        let Some(Coordinates { file, .. }) = files.pop() else {
            return gap(
                "it has other transactions that its binlog lacks, because they were purged or it does not log replicated changes",
            );
        };
        let before = gtids_before(&file, connection).await?;
        if captured.covers(&before) {
            break (Binlog::scan(settings, &Coordinates::start_of(&file)).await?, before);
        }
    };

    let own_id =
        connection.query("SELECT @@server_id").await?.first().and_then(|row| text(row, 0).parse().ok());

    // `seen` has the captured transactions that the scan has passed. `first` is the boundary before the first
    // transaction that was not captured, and `skipping_from` the start of a run of captured ones after it. A boundary
    // is a position with the fingerprint of the event before it.
    let mut first = None;
    let mut skipped = Vec::<Range<Coordinates>>::new();
    let mut skipping_from = None;
    loop {
        let boundary = (binlog.end.clone(), binlog.last_event);
        let event = binlog.next_before(&end).await?;
        if event.as_ref().is_some_and(|event| !event.begins_group()) {
            continue;
        }

        let gtid = event.as_ref().and_then(Gtid::of);
        if let Some(gtid) = gtid.as_ref().filter(|gtid| captured.contains(gtid, &seen)) {
            // MariaDB's GTIDs only count within a domain. If this server has used such a number for a transaction of
            // its own, that transaction looks captured although it may not be.
            if own_id.is_some_and(|id| seen.has_forked_on(id, gtid)) {
                return gap(&format!(
                    "it has a transaction of its own before {gtid}, in the same domain, which may not have been captured"
                ));
            }
            seen.insert(gtid);
            skipping_from = skipping_from.or(first.as_ref().map(|_| boundary.0));
            continue;
        }

        skipped.extend(skipping_from.take().map(|from| from..boundary.0.clone()));
        let (at, last_event) = first.get_or_insert(boundary).clone();
        if seen == *captured {
            tracing::info!("resuming after the GTIDs {captured} at {at} of the server {}", server.id);
            return Ok(Resumption::At(Position {
                at,
                last_event,
                skipped,
                server: Some(server.id.clone()),
                ..stored.clone()
            }));
        } else if event.is_none() {
            return gap(&format!(
                "its binlog has only '{seen}' of them. It is behind, or it has lost transactions that were captured"
            ));
        } else if gtid.is_none() {
            return gap("its binlog has transactions without a GTID");
        } else if skipped.len() > SKIPPED_MAX {
            return gap(&format!("it has logged them in another order in more than {SKIPPED_MAX} places"));
        }
    }
}
