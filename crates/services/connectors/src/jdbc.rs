//! The JDBC source and sink, for PostgreSQL, MySQL, MariaDB and SQLite. The drivers are built in.
//!
//! ```text
//! source.rs ── query, rows ──┐                        ┌── postgres.rs
//!                            ├── trait Database ──────┼── mysql.rs
//! sink.rs ──── changes ──────┘   database.rs          └── sqlite.rs
//!                                dialect.rs: the SQL    types.rs: the values
//! ```
//! Invariant: setting names and defaults are those of the Java connectors whose class names these use.

mod database;
mod dialect;
mod mysql;
mod postgres;
mod sink;
mod source;
mod sqlite;
#[cfg(test)]
mod tests;
mod types;
mod url_parameters;

use std::time::Duration;

use connect::config::{Config, ConfigKey, Importance, Type, Validator, Width};
use connect::{Error, Result};

use crate::common::boxed_future::BoxFuture;
use crate::common::jdbc_url::{Address, Login};
use crate::common::sql_datetime::Zone;
use database::Database;

pub(crate) use sink::PLUGIN as SINK;
pub(crate) use sink::debezium::PLUGIN as DEBEZIUM_SINK;
pub(crate) use source::PLUGIN as SOURCE;

const DATABASE: &str = "Database";

const URL: ConfigKey = ConfigKey::new(
    "connection.url",
    Type::String,
    Importance::High,
    "The JDBC URL: jdbc:postgresql://host:5432/database, jdbc:mysql://host:3306/database, \
     jdbc:mariadb://host:3306/database or jdbc:sqlite:/path/of/the/file.db.",
)
.validator(Validator::Check(|text| text.parse::<Address>().map(drop)))
.shown(DATABASE, 1, Width::Long, "JDBC URL");

const USER: ConfigKey = ConfigKey::new("connection.user", Type::String, Importance::High, "Database user.")
    .null()
    .shown(DATABASE, 2, Width::Medium, "JDBC User");

const PASSWORD: ConfigKey =
    ConfigKey::new("connection.password", Type::Password, Importance::High, "Password of the database user.")
        .null()
        .shown(DATABASE, 3, Width::Short, "JDBC Password");

const ATTEMPTS: ConfigKey = ConfigKey::new(
    "connection.attempts",
    Type::Int,
    Importance::Low,
    "Maximum connection attempts before the task fails.",
)
.default("3")
.validator(Validator::AtLeast(1))
.shown(DATABASE, 4, Width::Short, "JDBC connection attempts");

const BACKOFF: ConfigKey = ConfigKey::new(
    "connection.backoff.ms",
    Type::Long,
    Importance::Low,
    "Backoff between connection attempts.",
)
.default("10000")
.validator(Validator::AtLeast(0))
.shown(DATABASE, 5, Width::Short, "JDBC connection backoff in milliseconds");

const DIALECT: ConfigKey = ConfigKey::new(
    "dialect.name",
    Type::String,
    Importance::Low,
    "Accepted for existing configurations: the dialect is derived from the URL.",
)
.default("")
.shown(DATABASE, 6, Width::Long, "Database Dialect");

const QUOTE: ConfigKey = ConfigKey::new(
    "quote.sql.identifiers",
    Type::String,
    Importance::Medium,
    "Whether the names of tables and columns are quoted: always or never.",
)
.default("ALWAYS")
.validator(Validator::OneOfAnyCase(&["always", "never"]))
.shown(DATABASE, 7, Width::Medium, "Quote Identifiers");

/// The older, boolean form of `quote.sql.identifiers`.
const QUOTE_OLD: ConfigKey = ConfigKey::new(
    "sql.quote.identifiers",
    Type::Boolean,
    Importance::Low,
    "Another name for quote.sql.identifiers: true or false.",
)
.default("true")
.shown(DATABASE, 8, Width::Short, "Quote Identifiers");

const TIMEZONE: ConfigKey = ConfigKey::new(
    "db.timezone",
    Type::String,
    Importance::Medium,
    "The time zone of timestamps that are stored without one: UTC, +02:00 or Europe/Berlin.",
)
.default("UTC")
.validator(Validator::Check(|text| text.parse::<Zone>().map(drop)))
.shown(DATABASE, 9, Width::Medium, "DB time zone");

fn quoted(config: &Config) -> bool {
    !config.string(QUOTE.name).eq_ignore_ascii_case("never") && config.boolean(QUOTE_OLD.name)
}

/// A connector's connection settings.
#[derive(Clone, Debug)]
struct ConnectionSettings {
    address: Address,
    login: Login,
    zone: Zone,
    attempts: usize,
    backoff: Duration,
}

impl ConnectionSettings {
    fn of(config: &Config) -> Result<Self> {
        let address = config.string(URL.name).parse().map_err(Error::config)?;
        for name in url_parameters::check(&address)? {
            tracing::warn!("the parameter {name} of connection.url has no effect");
        }
        Ok(Self {
            address,
            login: Login::new(config.optional(USER.name), config.optional(PASSWORD.name)),
            zone: config.string(TIMEZONE.name).parse().map_err(Error::config)?,
            attempts: config.size(ATTEMPTS.name).max(1),
            backoff: config.millis(BACKOFF.name),
        })
    }

    /// Makes one attempt to connect.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn connect_once(&self) -> BoxFuture<'_, Result<Box<dyn Database>>> {
        Box::pin(async move {
            let database: Box<dyn Database> = match self.address.kind.as_str() {
                "postgresql" => Box::new(postgres::connect(&self.address, &self.login, self.zone).await?),
                "sqlite" => Box::new(sqlite::connect(&self.address, self.zone)?),
                _ => Box::new(mysql::connect(&self.address, &self.login, self.zone).await?),
            };
            Ok(database)
        })
    }

    /// Connects, with up to `connection.attempts` attempts.
    async fn connect_with_retries(&self) -> Result<Box<dyn Database>> {
        for attempt in 1.. {
            match self.connect_once().await {
                Err(error) if error.is_retriable() && attempt < self.attempts => {
                    tracing::warn!(%error, attempt, "the database is unavailable; retrying");
                    tokio::time::sleep(self.backoff).await;
                }
                result => return result,
            }
        }
        unreachable!("the last attempt returns")
    }
}
