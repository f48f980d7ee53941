//! Whether a table has upkeep, and how long its history is: the connector's settings, and the table properties that they become.

use connect::{Config, Error, Properties, Release, Result};
use serde_json::{Value as Json, json};

use super::retention::{AGE, AGE_DEFAULT_MS, COUNT, DELETES_METADATA};
use crate::iceberg::catalog::{CONFLICTS_MAX, Catalog, Loaded, back_off};
use crate::iceberg::metadata::property;

pub(in crate::iceberg) const SETTING: &str = "iceberg.tables.upkeep-enabled";
pub(in crate::iceberg) const EMPTY_TABLES: &str = "iceberg.tables.upkeep-empty-tables";
pub(in crate::iceberg) const HISTORY: &str = "iceberg.tables.history-ms";
/// The table property that decides about upkeep if the connector lacks [`SETTING`].
const ENABLED: &str = "ottla.upkeep.enabled";

const HISTORY_DEFAULT_MS: i64 = 3_600_000;
/// The fewest snapshots that are kept without [`HISTORY`], so that a table with few commits keeps a longer history.
const COUNT_DEFAULT: &str = "100";

pub(super) fn setting(config: &Config) -> Option<bool> {
    config.originals().contains_key(SETTING).then(|| config.boolean(SETTING))
}

pub(super) fn is_enabled(setting: Option<bool>, metadata: &Json) -> bool {
    setting.unwrap_or_else(|| property(metadata, ENABLED, false).unwrap_or(false))
}

fn history_ms(config: &Config) -> Option<i64> {
    config.originals().get(HISTORY)?.trim().parse().ok()
}

fn is_s3_tables(config: &Config) -> bool {
    service_runtime::object_stores::is_s3_tables_catalog(config.originals())
}

/// Whether S3 Tables expires the table's snapshots. Either retention property turns that off, and the sink must then
/// expire them.
pub(super) fn leaves_expiry_to_catalog(metadata: &Json, config: &Config) -> bool {
    is_s3_tables(config) && [AGE, COUNT].iter().all(|name| metadata["properties"][name].is_null())
}

/// Adds the properties of a table that the connector creates, unless the user has set them.
pub(in crate::iceberg) fn add_defaults(properties: &mut Properties, config: &Config) {
    if !setting(config).unwrap_or(config.created_by() >= Release::V1_1) {
        return;
    }

    let mut add = |name: &str, value: &str| {
        properties.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    };
    add(ENABLED, "true");
    if is_s3_tables(config) {
        return;
    }
    let age_ms = if config.created_by() >= Release::V1_2 { HISTORY_DEFAULT_MS } else { 1 };
    add(COUNT, COUNT_DEFAULT);
    add(AGE, &age_ms.to_string());
    add(DELETES_METADATA, "true");
    add_history(properties, config);
}

/// Applies [`HISTORY`] to a table's retention properties.
fn add_history(properties: &mut Properties, config: &Config) {
    let Some(history_ms) = history_ms(config).filter(|_| !is_s3_tables(config)) else { return };
    properties.insert(AGE.to_owned(), history_ms.to_string());
    if let Some(count) = properties.get_mut(COUNT).filter(|count| *count == COUNT_DEFAULT) {
        "1".clone_into(count);
    }
}

/// Returns the properties of an existing table that the settings change.
fn changed_properties(table: &Loaded, config: &Config) -> Properties {
    let stored = &table.metadata["properties"];
    let stored_value = |name: &str| Some((name.to_owned(), stored[name].as_str()?.to_owned()));
    let mut properties: Properties =
        [ENABLED, COUNT, AGE, DELETES_METADATA].into_iter().filter_map(stored_value).collect();
    let is_empty = table.history.links.iter().next().is_none();
    if config.boolean(EMPTY_TABLES) && is_empty && !properties.contains_key(ENABLED) {
        add_defaults(&mut properties, config);
    } else if is_enabled(setting(config), &table.metadata) {
        add_history(&mut properties, config);
    }
    properties.retain(|name, value| stored[name] != *value);
    properties
}

/// Applies the upkeep settings to a table that a task opens, and warns if the table will not be maintained as they
/// ask.
pub(in crate::iceberg) async fn configure(
    name: &str,
    table: &mut Loaded,
    catalog: &mut Catalog,
) -> Result<()> {
    for attempt in 0..CONFLICTS_MAX {
        let changed = changed_properties(table, &catalog.config);
        if changed.is_empty() {
            warn(name, &table.metadata, &catalog.config);
            return Ok(());
        }

        let requirements = json!([{"type": "assert-table-uuid", "uuid": table.metadata["table-uuid"]}]);
        if !catalog
            .commit(name, requirements, json!([{"action": "set-properties", "updates": changed}]))
            .await?
        {
            back_off(attempt).await;
        }
        *table = catalog.load(name).await?.ok_or_else(|| Error::retriable("the table was dropped"))?;
    }
    Err(Error::retriable("the catalog does not keep the table's properties for upkeep"))
}

fn warn(name: &str, metadata: &Json, config: &Config) {
    let has_history = history_ms(config).is_some();
    let expects_upkeep = has_history || config.boolean(EMPTY_TABLES) && setting(config).is_none();
    let warn_of_history = |message: &str| config.warnings().warn(&format!("the history of {name}"), message);

    if !is_enabled(setting(config), metadata) {
        if expects_upkeep {
            config.warnings().warn(
                &format!("upkeep of {name}"),
                format_args!(
                    "it is off, so the sink merges no files and expires no snapshots. Set {SETTING} to true, or to false if another tool does that"
                ),
            );
        }
    } else if is_s3_tables(config) && has_history {
        warn_of_history(&format!(
            "{HISTORY} has no effect, because S3 Tables expires snapshots by its own settings"
        ));
    } else if config.boolean(EMPTY_TABLES)
        && !has_history
        && property(metadata, AGE, AGE_DEFAULT_MS).is_ok_and(|age_ms| age_ms < HISTORY_DEFAULT_MS)
    {
        warn_of_history(&format!(
            "its property {AGE} keeps less than an hour. Set {HISTORY}, or use --history"
        ));
    }
}
