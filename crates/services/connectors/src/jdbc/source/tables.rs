//! Which tables a source copies, and which task copies them.

use connect::config::Config;
use connect::{Error, Result};
use formats::regex::Regex;
use serde_json::{Value as Json, json};

use crate::jdbc::database::TableId;

/// The configured table filters.
pub(super) struct TableFilter {
    included: Vec<String>,
    excluded: Vec<String>,
    include_patterns: Vec<Regex>,
    exclude_patterns: Vec<Regex>,
    catalog: Option<Regex>,
    schema: Option<Regex>,
    kinds: Vec<String>,
    qualified: bool,
}

impl TableFilter {
    pub(super) fn of(config: &Config) -> Result<Self> {
        let names = |key: &str| config.list(key).iter().map(|name| name.replace(['"', '`'], "")).collect();
        let patterns = |key: &str| -> Result<Vec<Regex>> {
            let anchored = |text: &String| anchored(text).map_err(|error| error.within(key));
            config.list(key).iter().map(anchored).collect()
        };
        // `%` and `_` are wildcards, as in SQL's LIKE.
        let like = |key: &str| match config.list(key) {
            [] => Ok(None),
            names => {
                let names: Vec<_> = names
                    .iter()
                    .map(|name| regex::escape(name).replace('%', ".*").replace('_', "."))
                    .collect();
                anchored(&names.join("|")).map(Some)
            }
        };

        Ok(Self {
            included: names("table.whitelist"),
            excluded: names("table.blacklist"),
            include_patterns: patterns("table.include.list")?,
            exclude_patterns: patterns("table.exclude.list")?,
            catalog: like("catalog.pattern")?,
            schema: like("schema.pattern")?,
            kinds: config.list("table.types").to_vec(),
            qualified: config.boolean("table.names.qualify"),
        })
    }

    /// The entries of `table.whitelist` that match none of these tables.
    pub(super) fn missing(&self, tables: &[TableId]) -> Vec<&str> {
        let found: std::collections::HashSet<_> = tables.iter().flat_map(spellings).collect();
        self.included.iter().filter(|name| !found.contains(*name)).map(String::as_str).collect()
    }

    /// Returns a message that names the entries of `table.whitelist` which match none of these tables, if there are
    /// any.
    pub(super) fn missing_tables_message(&self, tables: &[TableId]) -> Option<String> {
        let missing = self.missing(tables).join(", ");
        (!missing.is_empty()).then(|| {
            format!("table.whitelist names tables that do not exist or are not of table.types: {missing}")
        })
    }

    /// Returns the tables that pass the filters. `all` has each table with its kind, such as `TABLE` or `VIEW`.
    ///
    /// # Errors
    /// When two of them would share a topic.
    pub(super) fn select_tables(&self, all: Vec<(TableId, String)>) -> Result<Vec<TableId>> {
        let fits = |pattern: &Option<Regex>, name: &str| {
            pattern.as_ref().is_none_or(|pattern| pattern.is_match(name))
        };
        let mut wanted: Vec<TableId> = Vec::new();
        for (table, kind) in all {
            let names = spellings(&table);
            let listed = |list: &[String]| list.iter().any(|name| names.contains(name));
            let matched =
                |list: &[Regex]| list.iter().any(|pattern| names.iter().any(|name| pattern.is_match(name)));
            let asked = self.included.is_empty() && self.include_patterns.is_empty()
                || listed(&self.included)
                || matched(&self.include_patterns);
            let refused = listed(&self.excluded) || matched(&self.exclude_patterns);
            let right_kind = self.kinds.iter().any(|wanted_kind| wanted_kind.eq_ignore_ascii_case(&kind));
            if !asked
                || refused
                || !right_kind
                || !fits(&self.catalog, &table.catalog)
                || !fits(&self.schema, &table.schema)
            {
                continue;
            }

            if let Some(other) =
                wanted.iter().find(|other| other.name == table.name).filter(|_| !self.qualified)
            {
                return Err(Error::config(format!(
                    "{other} and {table} would share a topic, which has the table's name alone: choose one with table.whitelist or \
                     schema.pattern, or set table.names.qualify=true"
                )));
            }
            wanted.push(table);
        }
        Ok(wanted)
    }
}

/// Compiles a pattern that must match a whole name.
fn anchored(pattern: &str) -> Result<Regex> {
    Regex::new(&format!("^(?:{pattern})$")).map_err(|error| Error::config(error.to_string()))
}

/// Returns the topic of a table.
pub(super) fn topic(config: &Config, table: &TableId) -> String {
    let prefix = config.string("topic.prefix");
    if config.boolean("table.names.qualify") {
        format!("{prefix}{table}")
    } else {
        format!("{prefix}{}", table.name)
    }
}

/// Divides the tables among the tasks, round-robin.
pub(super) fn assign_to_tasks(tables: &[TableId], tasks_max: usize) -> Vec<Vec<TableId>> {
    let mut tasks = vec![Vec::new(); tasks_max.min(tables.len())];
    let count = tasks.len().max(1);
    for (index, table) in tables.iter().enumerate() {
        tasks[index % count].push(table.clone());
    }
    tasks
}

/// Serializes tables for a task config.
pub(super) fn write(tables: &[TableId]) -> String {
    let table = |table: &TableId| json!([table.catalog, table.schema, table.name]);
    Json::Array(tables.iter().map(table).collect()).to_string()
}

/// Parses the output of [`write`].
pub(super) fn read(text: &str) -> Result<Vec<TableId>> {
    let tables: Vec<[String; 3]> = serde_json::from_str(text)
        .map_err(|_| Error::retriable("the tables of this task are being reassigned"))?;
    Ok(tables.into_iter().map(|[catalog, schema, name]| TableId { catalog, schema, name }).collect())
}

/// Returns the names by which a filter may refer to a table: alone, with its schema, and fully qualified.
fn spellings(table: &TableId) -> [String; 3] {
    [table.name.clone(), format!("{}.{}", table.schema, table.name), table.to_string()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_chosen_by_name_pattern_and_kind() {
        let table = |schema: &str, name: &str, kind: &str| {
            let table =
                TableId { catalog: "shop".to_owned(), schema: schema.to_owned(), name: name.to_owned() };
            (table, kind.to_owned())
        };
        let all = || {
            vec![
                table("public", "orders", "TABLE"),
                table("public", "items", "TABLE"),
                table("public", "totals", "VIEW"),
                table("old", "orders", "TABLE"),
            ]
        };
        let check = |settings: &[(&str, &str)], expect: &str| {
            let mut properties: connect::Properties =
                [("connection.url", "jdbc:sqlite:a"), ("topic.prefix", "")]
                    .iter()
                    .chain(settings)
                    .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                    .collect();
            properties.entry("mode".to_owned()).or_insert_with(|| "bulk".to_owned());
            let config = Config::parse(&[crate::jdbc::source::KEYS], &properties).unwrap();
            let chosen = TableFilter::of(&config).and_then(|wanted| wanted.select_tables(all()));
            let chosen =
                chosen.map(|tables| tables.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "));
            assert_eq!(
                chosen.unwrap_or_else(|error| error.to_string().chars().take(30).collect()),
                expect,
                "{settings:?}"
            );
        };
        check(&[("schema.pattern", "public")], "shop.public.orders shop.public.items");
        check(&[("table.whitelist", "items")], "shop.public.items");
        check(
            &[("table.whitelist", "\"public\".\"orders\", totals"), ("table.types", "TABLE,VIEW")],
            "shop.public.orders shop.public.totals",
        );
        check(
            &[("table.include.list", "shop\\.public\\..*"), ("table.exclude.list", ".*items")],
            "shop.public.orders",
        );
        check(&[("table.blacklist", "items"), ("schema.pattern", "pub%")], "shop.public.orders");
        check(&[], "shop.public.orders and shop.ol");
        check(&[("table.names.qualify", "true")], "shop.public.orders shop.public.items shop.old.orders");
    }

    #[test]
    fn tasks_share_the_tables() {
        let tables: Vec<_> =
            ["a", "b", "c"].map(|name| TableId { name: name.to_owned(), ..TableId::default() }).into();
        let names = |tasks: Vec<Vec<TableId>>| {
            tasks
                .iter()
                .map(|task| task.iter().map(|table| &*table.name).collect::<String>())
                .collect::<Vec<_>>()
        };
        assert_eq!(names(assign_to_tasks(&tables, 2)), ["ac", "b"]);
        assert_eq!(names(assign_to_tasks(&tables, 9)), ["a", "b", "c"]);
        assert_eq!(names(assign_to_tasks(&[], 9)), [""; 0]);
        assert_eq!(read(&write(&tables)).unwrap(), tables);
    }
}
