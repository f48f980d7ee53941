//! Positions in the binlog, and the server settings that capture needs.

use std::fmt;
use std::sync::Arc;

use connect::{Error, OffsetMap, Result};

use super::config::Settings;
use super::connection::{Connection, text};
use super::schema_history::History;
use super::schema_recovery;

/// The size of a binlog file's header.
pub(super) const FIRST_EVENT: u32 = 4;

/// Stored as `{"file": …, "pos": …, "source_server": …, "tables": …}`. Debezium's offsets have the first two.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) file: Arc<str>,
    pub(super) offset: u32,
    /// MySQL's `server_uuid` or MariaDB's `server_id`. File positions mean nothing on another server.
    pub(super) server: Option<Arc<str>>,
    /// The tables as they are here, unless the binlog describes them.
    pub(super) history: Option<History>,
}

pub(super) struct Server {
    pub(super) id: Arc<str>,
    /// Whether it has `binlog_row_metadata=FULL`.
    pub(super) logs_column_names: bool,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.offset)
    }
}

impl Position {
    pub(super) fn from_offset(offset: &OffsetMap) -> Result<Self> {
        let string = |name: &str| offset.get(name).and_then(|value| value.as_str()).map(Arc::from);
        let number = offset.get("pos").and_then(|value| value.as_u64()?.try_into().ok());
        match (string("file"), number) {
            (Some(file), Some(offset)) => {
                // An offset that was edited by hand must not keep the tables of another position.
                let tables = string("tables");
                let history = tables
                    .as_deref()
                    .and_then(|text: &str| History::decode(text.strip_prefix(&format!("{file}:{offset}:"))?));
                Ok(Self { file, offset, server: string("source_server"), history })
            }
            _ => Err(Error::fatal(
                "Offset objects should either be null or contain the string 'file' and the number 'pos'",
            )),
        }
    }

    pub(super) fn to_offset(&self) -> OffsetMap {
        let mut offset = OffsetMap::from_iter([
            ("file".to_owned(), (*self.file).into()),
            ("pos".to_owned(), self.offset.into()),
        ]);
        offset.extend(self.server.as_deref().map(|server| ("source_server".to_owned(), server.into())));
        let tables = self.history.as_ref().and_then(History::encode);
        offset.extend(tables.map(|tables| ("tables".to_owned(), format!("{self}:{tables}").into())));
        offset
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

    fn of(file: Option<&str>, offset: Option<&str>, server: Arc<str>) -> Result<Self> {
        match (file, offset.and_then(|offset| offset.parse().ok())) {
            (Some(file), Some(offset)) => {
                Ok(Self { file: file.into(), offset, server: Some(server), history: None })
            }
            _ => Err(Error::retriable("the server reports no binlog position")),
        }
    }

    /// The end of the binlog.
    pub(super) async fn newest(connection: &mut Connection, server: Arc<str>) -> Result<Self> {
        // MySQL 8.4 removed the older statement.
        let rows = match connection.query("SHOW MASTER STATUS").await {
            Err(error) if error.to_string().ends_with("(error 1064)") => {
                connection.query("SHOW BINARY LOG STATUS").await?
            }
            rows => rows?,
        };
        Self::of(rows.first().map(|row| text(row, 0)), rows.first().map(|row| text(row, 1)), server)
    }

    pub(super) async fn oldest(connection: &mut Connection, server: Arc<str>) -> Result<Self> {
        let files = connection.query("SHOW BINARY LOGS").await?;
        Self::of(files.first().map(|row| text(row, 0)), Some(&FIRST_EVENT.to_string()), server)
    }

    /// The position that belongs to the open consistent snapshot of a MariaDB connection.
    pub(super) async fn of_snapshot(connection: &mut Connection, server: Arc<str>) -> Result<Self> {
        let rows = connection.query("SHOW STATUS LIKE 'binlog_snapshot_%'").await?;
        let value = |name: &str| {
            rows.iter().find(|row| text(row, 0).eq_ignore_ascii_case(name)).map(|row| text(row, 1))
        };
        Self::of(value("binlog_snapshot_file"), value("binlog_snapshot_position"), server)
    }

    /// Returns why the server cannot stream from here, if it cannot.
    pub(super) async fn unavailable(
        &self,
        connection: &mut Connection,
        server: &str,
    ) -> Result<Option<String>> {
        if let Some(stored) = self.server.as_deref().filter(|stored| *stored != server) {
            return Ok(Some(format!(
                "the offset {self} belongs to the server {stored}, but this is {server}"
            )));
        }
        let files = connection.query("SHOW BINARY LOGS").await?;
        Ok(
            match files.iter().find(|row| text(row, 0) == &*self.file).map(|row| text(row, 1).parse::<u64>())
            {
                None => Some(format!("the binlog at {self} was purged, and with it the changes since")),
                Some(Ok(size)) if size < self.offset.into() => Some(format!(
                    "the binlog ends before the offset {self}: it was reset or lost its end in a crash"
                )),
                Some(_) => None,
            },
        )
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
            "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('server_uuid', 'server_id', 'binlog_row_metadata', '{names}')"
        ))
        .await?;
    let value = |name: &str| rows.iter().find(|row| text(row, 0) == name).map(|row| text(row, 1));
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
    })
}
