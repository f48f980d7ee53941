//! `replica.identity.autoset.values`: sets the replica identity of captured tables.

use connect::config::{Config, ConfigKey};
use connect::{Error, Result};
use formats::regex::Regex;

use super::catalog_and_publication::{Session, quote};
use crate::common::cdc::config::patterns;
use crate::common::cdc::include_exclude::whole;
use crate::common::postgres::failed;

pub(super) const KEY: ConfigKey = patterns(
    "replica.identity.autoset.values",
    "The replica identities to set at the start, each as a regular expression for schema.table, a colon, and DEFAULT, FULL, NOTHING or INDEX name.",
);

#[derive(Debug)]
pub(super) struct Rule {
    tables: Regex,
    clause: String,
    /// The letter in `pg_class.relreplident`, followed by the name of any index.
    state: String,
}

pub(super) fn rules(config: &Config) -> Result<Vec<Rule>> {
    let rule = |text: &String| {
        let (tables, identity) = text.rsplit_once(':').unwrap_or_default();
        let (word, index) = identity.trim().split_once(' ').unwrap_or((identity.trim(), ""));
        let (clause, state) = match (&*word.to_ascii_lowercase(), index.trim()) {
            (word @ ("default" | "full" | "nothing"), "") => (word.to_owned(), word[..1].to_owned()),
            ("index", name) if !name.is_empty() => {
                (format!("USING INDEX {}", quote(name)), format!("i{name}"))
            }
            _ => return Err(Error::config(format!("{}: {text} is not table:identity", KEY.name))),
        };
        Ok(Rule { tables: whole(tables.trim())?, clause, state })
    };
    config.list(KEY.name).iter().map(rule).collect()
}

/// Sets the configured replica identities. Only the tables that differ are altered, because that takes an exclusive
/// lock.
pub(super) async fn apply(session: &Session, tables: &[(u32, String, String)]) -> Result<()> {
    for (oid, schema, name) in tables {
        let path = format!("{schema}.{name}");
        let mut matching =
            session.settings.replica_identities.iter().filter(|rule| rule.tables.is_match(&path));
        let Some(rule) = matching.next() else { continue };
        if matching.any(|other| other.state != rule.state) {
            return Err(Error::config(format!("{}: several entries match {path}", KEY.name)));
        }

        let failed = |error| failed(&format!("set the replica identity of {path}"), &error);
        let sql = "SELECT concat(relreplident, (SELECT c.relname FROM pg_index JOIN pg_class c ON c.oid = indexrelid \
            WHERE indrelid = $1 AND indisreplident)) FROM pg_class WHERE oid = $1";
        if session.client.query_one(sql, &[oid]).await.map_err(failed)?.get::<_, &str>(0) != rule.state {
            let sql =
                format!("ALTER TABLE {}.{} REPLICA IDENTITY {}", quote(schema), quote(name), rule.clause);
            session.client.batch_execute(&sql).await.map_err(failed)?;
        }
    }
    Ok(())
}
