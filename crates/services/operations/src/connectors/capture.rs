//! The configuration of a connector that keeps the tables of a database in topics, chosen from the database's URL.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use formats::captured::{TABLE_TOPICS, has_table_topics};
use http_server::Url;
use percent_encoding::percent_decode_str;
use serde_json::{Value as Json, json};

use super::Description;
use crate::{Error, Result, Session};

const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// PostgreSQL's limit for the name of a slot.
const SLOT_BYTES_MAX: usize = 63;

/// The setting with the regular expressions for the databases that a MySQL capture reads.
const DATABASE_LIST: &str = "database.include.list";

/// The prefixes of the settings that come from a URL, apart from the database's name.
const CONNECTION_SETTINGS: [&str; 5] =
    ["database.hostname", "database.port", "database.user", "database.password", "database.ssl"];

/// The settings of every capture. The SQL server needs these converters, or those for Avro.
const COMMON_SETTINGS: [(&str, &str); 7] = [
    ("ottla.resnapshot", "auto"),
    (TABLE_TOPICS, "true"),
    ("key.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("key.converter.schemas.enable", "false"),
    ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("value.converter.schemas.enable", "false"),
    ("value.converter.logical.format", "text"),
];

/// A connector that has yet to be created.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Capture {
    /// The connector's name.
    pub name: String,
    /// The connector's configuration.
    pub config: BTreeMap<String, String>,
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

impl Capture {
    /// Plans the connector. Without `name`, it is named after the database. `variable` reads the environment.
    ///
    /// # Errors
    /// A URL that names no PostgreSQL, MySQL or MariaDB database.
    pub fn plan(url: &str, name: Option<&str>, variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        // The URL may have a password, so no message repeats it.
        let invalid = || {
            Error::invalid("The URL must be like postgres://USER@HOST/DATABASE, mysql://… or mariadb://….")
        };
        let url = Url::parse(url.strip_prefix("jdbc:").unwrap_or(url)).map_err(|_| invalid())?;
        let host = url.host_str().ok_or_else(invalid)?.trim_matches(['[', ']']);
        let database = decode(url.path().trim_matches('/'));
        if database.is_empty() {
            return Err(invalid());
        }

        let name = name.unwrap_or(&database);
        let mut capture = Self { name: name.to_owned(), config: BTreeMap::new() };
        let (user_variable, password_variable) = match url.scheme() {
            "postgres" | "postgresql" => {
                capture.use_postgres(&database);
                ("PGUSER", "PGPASSWORD")
            }
            "mysql" => {
                capture.use_mysql("io.debezium.connector.mysql.MySqlConnector", &database);
                ("USER", "MYSQL_PWD")
            }
            "mariadb" => {
                capture.use_mysql("io.debezium.connector.mariadb.MariaDbConnector", &database);
                ("USER", "MYSQL_PWD")
            }
            _ => return Err(invalid()),
        };

        for (setting, value) in COMMON_SETTINGS {
            capture.set(setting, value);
        }
        capture.set(
            "topic.prefix",
            name.replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-', "_"),
        );

        capture.set("database.hostname", host);
        let user = Some(decode(url.username())).filter(|user| !user.is_empty());
        for (setting, value) in [
            ("database.port", url.port().map(|port| port.to_string())),
            ("database.user", user.or_else(|| variable(user_variable)).or_else(|| variable("USER"))),
            ("database.password", url.password().map(decode).or_else(|| variable(password_variable))),
        ] {
            capture.config.extend(value.map(|value| (setting.to_owned(), value)));
        }

        for (parameter, value) in url.query_pairs() {
            let is_postgres = url.scheme().starts_with("postgres");
            match &*parameter {
                "user" | "password" => capture.set(&format!("database.{parameter}"), value),
                "sslmode" | "sslrootcert" | "sslcert" | "sslkey" if is_postgres => {
                    capture.set(&format!("database.{parameter}"), value);
                }
                "ssl-mode" | "sslMode" if !is_postgres => capture.set("database.ssl.mode", value),
                _ => {
                    return Err(Error::invalid(format!(
                        "The URL's parameter {parameter} is unknown. --config adds any setting."
                    )));
                }
            }
        }
        Ok(capture)
    }

    /// Takes all settings but the address and the login from the existing connector of this name.
    ///
    /// # Errors
    /// There is no such connector, it captures another database, or the worker is unavailable.
    pub async fn keep_settings(&mut self, session: &Session) -> Result<()> {
        let existing = super::describe(session, &self.name).await?.config;
        let mut config: BTreeMap<String, String> = serde_json::from_value(existing).unwrap_or_default();
        if !self.has_database_of(&config) {
            return Err(Error::invalid(format!(
                "The connector {} does not capture this database.",
                self.name
            )));
        }

        config.remove("database.port");
        let is_connection = |name: &str| CONNECTION_SETTINGS.iter().any(|prefix| name.starts_with(prefix));
        config.extend(std::mem::take(&mut self.config).into_iter().filter(|(name, _)| is_connection(name)));
        self.config = config;
        Ok(())
    }

    fn has_database_of(&self, existing: &BTreeMap<String, String>) -> bool {
        let is_same = |name: &str| existing.get(name) == self.config.get(name);
        // A user may have added other databases to MySQL's list, or replaced it.
        let is_listed = match (self.config.get(DATABASE_LIST), existing.get(DATABASE_LIST)) {
            (Some(escaped), Some(patterns)) => {
                let database = escaped.replace('\\', "");
                patterns.split(',').any(|pattern| {
                    regex::Regex::new(&format!("^(?i:{})$", pattern.trim()))
                        .is_ok_and(|pattern| pattern.is_match(&database))
                })
            }
            _ => true,
        };
        is_same("connector.class") && is_same("database.dbname") && is_listed
    }

    /// Replaces the configuration of the existing connector, which continues from its offsets.
    ///
    /// # Errors
    /// An invalid configuration, or an unavailable worker.
    pub async fn replace(&self, session: &Session) -> Result<()> {
        super::save(session, &self.name, &self.as_json(), true).await
    }

    /// Adds the user's settings. A converter among them replaces the planned one with all its settings.
    pub fn extend(&mut self, settings: BTreeMap<String, String>) {
        for converter in ["key.converter", "value.converter"] {
            if settings.get(converter).is_some_and(|class| !class.ends_with("JsonConverter")) {
                self.config.retain(|name, _| !name.starts_with(converter));
            }
        }
        self.config.extend(settings);
    }

    /// Returns a sentence for each thing that remains of a deleted connector with this configuration, if it was a capture.
    pub fn leftovers(config: &Json) -> Vec<String> {
        if !has_table_topics(|name| config[name].as_str()) {
            return Vec::new();
        }
        let mut notes = vec!["Its tables in SQL, and their views and copies, keep their last rows until you delete them and its topics.".to_owned()];
        if let Some(slot) = config["slot.name"].as_str().filter(|_| config["slot.drop.on.stop"] != "true") {
            notes.push(format!(
                "PostgreSQL keeps its log until you run: SELECT pg_drop_replication_slot('{}');",
                slot.replace('\'', "''")
            ));
        }
        notes
    }

    fn set(&mut self, name: &str, value: impl Into<String>) {
        self.config.insert(name.to_owned(), value.into());
    }

    fn use_postgres(&mut self, database: &str) {
        let mut slot = format!(
            "ottla_{}",
            self.name.to_ascii_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
        );
        slot.truncate(SLOT_BYTES_MAX);
        self.set("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        self.set("database.dbname", database);
        self.set("slot.name", &slot);
        self.set("publication.name", slot);
        self.set("publication.autocreate.mode", "filtered");
        self.set("publish.via.partition.root", "true");
        // Intervals are captured as text, because a month has no fixed length in microseconds.
        self.set("interval.handling.mode", "string");
    }

    fn use_mysql(&mut self, class: &str, database: &str) {
        self.set("connector.class", class);
        self.set(DATABASE_LIST, regex::escape(database));
        self.set("include.schema.changes", "false");
        self.set("bigint.unsigned.handling.mode", "precise");
    }

    fn as_json(&self) -> Json {
        let mut config = json!(self.config);
        config["name"] = self.name.clone().into();
        config
    }

    /// Has the worker check the settings and the database. Returns what is wrong, with the statements that are missing.
    ///
    /// # Errors
    /// An unavailable worker.
    pub async fn check(&self, session: &Session) -> Result<Vec<String>> {
        let settings = super::validate(session, &self.as_json()).await?;
        let errors = settings.iter().flat_map(|setting| crate::rest::items(&setting["errors"]));
        Ok(errors.filter_map(Json::as_str).map(str::to_owned).collect())
    }

    /// Creates the connector, and waits for a while until its topics exist or it has an error.
    ///
    /// # Errors
    /// An invalid configuration, a name that is taken, or an unavailable worker.
    pub async fn create(&self, session: &Session) -> Result<Description> {
        super::save(session, &self.name, &self.as_json(), false).await?;
        let started_at = Instant::now();
        loop {
            let description = super::describe(session, &self.name).await?;
            let has_started = !description.topics.is_empty() || description.summary.error.is_some();
            if has_started || started_at.elapsed() > START_TIMEOUT {
                return Ok(description);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_and_the_environment_give_the_settings() {
        let variable = |name: &str| ["USER", "PGPASSWORD"].contains(&name).then(|| name.to_lowercase());
        for (url, expected) in [
            (
                "postgres://db/shop",
                "database.user=user database.password=pgpassword topic.prefix=shop slot.name=ottla_shop",
            ),
            (
                "postgresql://a:b%40c@[::1]:5433/My.Shop?sslmode=require",
                "database.password=b@c database.hostname=::1 database.port=5433",
            ),
            (
                "jdbc:postgresql://db/My.Shop?user=a",
                "database.user=a topic.prefix=My_Shop slot.name=ottla_my_shop",
            ),
            ("mariadb://a@db/my.shop", r"database.include.list=my\.shop"),
        ] {
            let config = Capture::plan(url, None, variable).unwrap().config;
            for (name, value) in expected.split(' ').filter_map(|pair| pair.split_once('=')) {
                assert_eq!(config[name], value, "{url}");
            }
        }
        for url in
            ["shop", "postgres://a:secret@db", "oracle://a:secret@db/shop", "mysql://db/shop?sslmode=secret"]
        {
            let error = Capture::plan(url, None, variable).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn only_a_url_of_a_captured_database_replaces_the_login() {
        let plan =
            |database: &str| Capture::plan(&format!("mysql://db/{database}"), Some("a"), |_| None).unwrap();
        let mut existing = plan("my.shop").config;
        assert!(plan("my.shop").has_database_of(&existing));
        assert!(!plan("my-shop").has_database_of(&existing));
        existing.insert(DATABASE_LIST.to_owned(), "crm, shop_.*".to_owned());
        assert!(plan("shop_1").has_database_of(&existing));
        assert!(!plan("crm_old").has_database_of(&existing));
    }
}
