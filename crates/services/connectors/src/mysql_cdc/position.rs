//! Positions in the binlog, and the server settings that capture needs.

use std::ops::Range;
use std::sync::Arc;

use connect::{Error, OffsetMap, Result};

use super::binlog::{self, Coordinates, Fingerprint};
use super::config::Settings;
use super::connection::{Connection, has_code, text};
use super::gtid::GtidSet;
use super::schema_history::History;
use super::schema_recovery;

pub(super) const TABLES: &str = "tables";

/// A position in the binlog, as a source offset stores it.
///
/// Debezium's offsets have only `file`, `pos` and `gtids`. The offset's fields `last_event` and `tables` repeat the
/// coordinates, so that an offset that was edited by hand does not keep the values of another position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) at: Coordinates,
    pub(super) last_event: Option<Fingerprint>,
    /// All transactions that have been captured, if the server assigns GTIDs.
    pub(super) gtids: Option<GtidSet>,
    /// The parts of the binlog after `at` whose transactions were captured from another server, in order.
    pub(super) skipped: Vec<Range<Coordinates>>,
    /// MySQL's `server_uuid` or MariaDB's `server_id`. File positions mean nothing on another server.
    pub(super) server: Option<Arc<str>>,
    /// The table definitions at this position, unless the binlog describes the tables.
    pub(super) history: Option<History>,
}

pub(super) struct Server {
    pub(super) id: Arc<str>,
    /// Whether the server has `binlog_row_metadata=FULL`.
    pub(super) logs_column_names: bool,
    pub(super) has_gtids: bool,
}

impl Position {
    /// Parses a source offset. `load` decodes the table definitions.
    pub(super) fn from_offset(offset: &OffsetMap, load: impl Fn(&str) -> Option<History>) -> Result<Self> {
        let string = |name: &str| offset.get(name).and_then(|value| value.as_str());
        let number = offset.get("pos").and_then(|value| value.as_u64()?.try_into().ok());
        let (Some(file), Some(pos)) = (string("file"), number) else {
            return Err(Error::fatal(
                "Offset objects should either be null or contain the string 'file' and the number 'pos'",
            ));
        };
        let at = Coordinates { file: file.into(), offset: pos };

        // The fields `last_event` and `tables` begin with the coordinates at which they were stored. If those differ
        // from `at`, a user has edited the offset, and the fields that describe the former position are ignored,
        // including its GTIDs.
        let here = |name: &str| string(name)?.strip_prefix(&format!("{at}:"));
        let is_edited = string("last_event").is_some() && here("last_event").is_none();

        let invalid = |name: &str| Error::fatal(format!("the offset's '{name}' is malformed"));
        let fingerprint = |text: &str| {
            text.split_once(':').and_then(|(start, crc)| {
                Some(Fingerprint { start: start.parse().ok()?, crc: crc.parse().ok()? })
            })
        };
        let range = |text: &str| {
            text.split_once("..")
                .and_then(|(from, to)| Some(Coordinates::parse(from)?..Coordinates::parse(to)?))
        };

        // `skipped` has the later parts of the binlog whose transactions were already captured from another server.
        let skipped = string("skipped").filter(|_| !is_edited).into_iter().flat_map(|text| text.split(','));

        Ok(Self {
            last_event: here("last_event")
                .map(|text| fingerprint(text).ok_or_else(|| invalid("last_event")))
                .transpose()?,
            gtids: string("gtids")
                .filter(|_| !is_edited)
                .map(|text| GtidSet::parse(text).ok_or_else(|| invalid("gtids")))
                .transpose()?,
            skipped: skipped.map(range).collect::<Option<_>>().ok_or_else(|| invalid("skipped"))?,
            server: string("source_server").map(Arc::from),
            history: here(TABLES).and_then(load),
            at,
        })
    }

    /// Returns the source offset. `tables` is the encoded table definitions, or a reference to them.
    pub(super) fn to_offset(&self, tables: Option<&str>) -> OffsetMap {
        let at = &self.at;
        let skipped: Vec<_> =
            self.skipped.iter().map(|range| format!("{}..{}", range.start, range.end)).collect();
        let optional = [
            ("source_server", self.server.as_deref().map(str::to_owned)),
            ("gtids", self.gtids.as_ref().map(GtidSet::to_string)),
            ("last_event", self.last_event.map(|Fingerprint { start, crc }| format!("{at}:{start}:{crc}"))),
            ("skipped", (!skipped.is_empty()).then(|| skipped.join(","))),
            (TABLES, tables.map(|tables| format!("{at}:{tables}"))),
        ];

        let mut offset = OffsetMap::from_iter([
            ("file".to_owned(), (*at.file).into()),
            ("pos".to_owned(), at.offset.into()),
        ]);
        offset.extend(optional.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?.into()))));
        offset
    }

    /// Whether the event with this end was captured from another server.
    pub(super) fn skips(&self, end: &Coordinates) -> bool {
        self.skipped
            .get(self.skipped.partition_point(|range| range.end < *end))
            .is_some_and(|range| range.start < *end)
    }

    /// Adds what the catalog can tell about the captured tables at this position, unless the history already covers them.
    pub(super) async fn complete_history(&mut self, settings: &Settings) -> Result<()> {
        if self.history.as_ref().is_some_and(|history| history.filters() == settings.filters) {
            return Ok(());
        }
        let mut history = self.history.clone().unwrap_or_default();
        Box::pin(schema_recovery::complete(&mut history, self, settings)).await?;
        self.history = Some(history);
        Ok(())
    }

    fn of(file: Option<&str>, offset: Option<&str>) -> Result<Coordinates> {
        match (file, offset.and_then(|offset| offset.parse().ok())) {
            (Some(file), Some(offset)) => Ok(Coordinates { file: file.into(), offset }),
            _ => Err(Error::retriable("the server reports no binlog position")),
        }
    }

    /// The end of the binlog.
    pub(super) async fn newest(connection: &mut Connection) -> Result<Coordinates> {
        // MySQL 8.4 removed the older statement.
        let rows = match connection.query("SHOW MASTER STATUS").await {
            Err(error) if has_code(&error, &[1064]) => connection.query("SHOW BINARY LOG STATUS").await?,
            rows => rows?,
        };
        Self::of(rows.first().map(|row| text(row, 0)), rows.first().map(|row| text(row, 1)))
    }

    pub(super) async fn oldest(connection: &mut Connection) -> Result<Coordinates> {
        let first = binlog::files(connection).await?.first().map(|end| Coordinates::start_of(&end.file));
        first.ok_or_else(|| Error::retriable("the server reports no binlog file"))
    }

    /// The position that belongs to the open consistent snapshot of a MariaDB connection.
    pub(super) async fn of_snapshot(connection: &mut Connection) -> Result<Coordinates> {
        let rows = connection.query("SHOW STATUS LIKE 'binlog_snapshot_%'").await?;
        let value = |name: &str| {
            rows.iter().find(|row| text(row, 0).eq_ignore_ascii_case(name)).map(|row| text(row, 1))
        };
        Self::of(value("binlog_snapshot_file"), value("binlog_snapshot_position"))
    }
}

/// Checks that the binlog has all that capture needs.
pub(super) async fn check_server(connection: &mut Connection) -> Result<Server> {
    const NEEDED: [(&str, &str); 5] = [
        ("log_bin", "ON"),
        ("binlog_format", "ROW"),
        ("binlog_row_image", "FULL"),
        ("binlog_row_value_options", ""),
        ("log_bin_compress", "OFF"),
    ];
    let names = NEEDED.map(|(name, _)| name).join("', '");
    let rows = connection
        .query(&format!(
            "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('server_uuid', 'server_id', 'gtid_mode', 'binlog_row_metadata', '{names}')"
        ))
        .await?;
    let value = |name: &str| rows.iter().find(|row| text(row, 0) == name).map(|row| text(row, 1));

    // A variable that this kind of server lacks counts as right.
    let wrong = NEEDED.iter().filter(|(name, needed)| value(name).is_some_and(|value| value != *needed));
    let wrong: Vec<_> = wrong.map(|(name, needed)| format!("{name}='{needed}'")).collect();
    if !wrong.is_empty() {
        let how = if connection.is_mariadb || value("log_bin") != Some("ON") {
            "in its configuration file, and restart it"
        } else {
            "with SET PERSIST"
        };
        return Err(Error::fatal(format!(
            "change data capture needs {}; set this on the server {how}",
            wrong.join(", ")
        )));
    }

    Ok(Server {
        id: value("server_uuid").or_else(|| value("server_id")).unwrap_or_default().into(),
        logs_column_names: value("binlog_row_metadata") == Some("FULL"),
        has_gtids: connection.is_mariadb || value("gtid_mode") == Some("ON"),
    })
}
