//! The settings that all CDC connectors share: which tables, columns and operations are captured, and under which name.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use base::sync::Mutex;
use connect::config::{Config, ConfigKey, Properties, Type};
use connect::{Error, InputProblem, Result, Warnings};
use formats::captured::TABLE_TOPICS;
use formats::regex::Regex;

use super::binary_encoding::{self, BinaryEncoding};
use super::column_masking::Mask;
use super::config::key;
use super::name_adjustment::Adjustment;
use super::record_layout::{Layout, TopicNames, topic_name};
use super::snapshot_scope::{self, SnapshotScope};
use super::table_shape::Divergence;
use super::table_watch::{self, Resnapshot, TableWatch};
use crate::common::config_keys::joined;

pub(crate) const KEYS: &[ConfigKey] = joined!(snapshot_scope::KEYS, RECORD_KEYS);
const RECORD_KEYS: &[ConfigKey] = &[binary_encoding::KEY, table_watch::KEY,
key("topic.delimiter", Type::String, "What replaces the dots between the parts of topic names.").default("."),
key("skip.messages.without.change", Type::Boolean, "Whether an update that changes no captured column is skipped. PostgreSQL needs REPLICA IDENTITY FULL for it.").default("false"),
key(TABLE_TOPICS, Type::Boolean, "Whether the topic of a table with a primary key is compacted, has whole rows, and is a table in SQL.").default("false"),
];

/// Ends a warning about rows that copies of a table lack.
pub(crate) const SNAPSHOT_ADVICE: &str = "To read them, run `ottla connector snapshot`";

/// Makes the checks that the validator of a single setting cannot make. `keys` defines the connector's settings. The
/// error has the setting's name and the reason.
pub(crate) fn check(
    properties: &Properties,
    keys: &[ConfigKey],
) -> std::result::Result<(), (&'static str, String)> {
    if !["topic.prefix", "database.server.name"]
        .iter()
        .any(|name| properties.get(*name).is_some_and(|value| !value.is_empty()))
    {
        return Err((
            "topic.prefix",
            "Missing required configuration \"topic.prefix\" which has no default value.".to_owned(),
        ));
    }

    let given = |name: &str| properties.get(name).map_or("", |value| value.trim());
    if !given("signal.data.collection").is_empty() && given("skipped.operations").contains(['c', 'C']) {
        return Err(("skipped.operations", "signal.data.collection needs inserts (c)".to_owned()));
    }

    let emits_truncations = given("truncate.handling.mode").eq_ignore_ascii_case("include")
        || properties.get("skipped.operations").is_some_and(|list| !list.contains(['t', 'T']));

    // The setting `ottla.table.topics` asks for topics that keep the last record of each key, so every event needs a
    // key.
    if has_table_topics(properties) && emits_truncations {
        return Err((
            TABLE_TOPICS,
            "the event of a truncation has no key, so skipped.operations must have t".to_owned(),
        ));
    }

    Mask::rules(properties).map_err(|error| ("column.mask.with.*.chars", error.to_string()))?;
    for key in keys.iter().filter(|key| key.name.ends_with("list")) {
        for pattern in properties.get(key.name).into_iter().flat_map(|list| list.split(',')) {
            whole(pattern.trim()).map_err(|error| (key.name, error.to_string()))?;
        }
    }
    Ok(())
}

pub(crate) fn has_table_topics(properties: &Properties) -> bool {
    formats::captured::has_table_topics(|name| properties.get(name).map(String::as_str))
}

fn prefix(config: &Config) -> &str {
    config.optional("topic.prefix").or_else(|| config.optional("database.server.name")).unwrap_or_default()
}

/// Reduces `topics` to those that the connector no longer writes: topics with another prefix, and topics of tables
/// that the lists leave out. `namespace` is as for [`Selection::of`].
pub(crate) fn keep_abandoned_topics(config: &Config, namespace: &str, topics: &mut BTreeSet<String>) {
    let (Ok(namespaces), Ok(tables)) = (Choice::of(config, namespace), Choice::of(config, "table")) else {
        return topics.clear();
    };

    let prefix = topic_name(prefix(config));
    let delimiter = topic_name(config.string("topic.delimiter"));
    // An underscore in a topic's name may stand for another character. If the lists name such characters, the topic
    // cannot be traced back to its table, and does not count as abandoned.
    let lists = [namespace, "table"].map(|what| Choice::patterns(config, what).concat().concat()).concat();
    let has_odd_names = !lists.is_ascii() || lists.contains(' ') || lists.contains("\\$");

    topics.retain(|topic| {
        let Some(rest) = topic.strip_prefix(&prefix).and_then(|rest| rest.strip_prefix(&delimiter)) else {
            // The topic of heartbeats ends with the prefix.
            return !topic.ends_with(&prefix);
        };
        match Vec::from_iter(rest.split(&delimiter))[..] {
            [_, _] if has_odd_names && rest.contains('_') => false,
            [namespace, table] => {
                let name = format!("{namespace}.{table}");
                let is_taken = namespaces.takes(namespace) && tables.takes(&name);
                !is_taken && !name.eq_ignore_ascii_case(config.string("signal.data.collection"))
            }
            _ => false,
        }
    });
}

/// An include list and an exclude list.
#[derive(Debug, Default)]
pub(crate) struct Choice {
    include: Vec<Regex>,
    exclude: Vec<Regex>,
}

impl Choice {
    fn of(config: &Config, what: &str) -> Result<Self> {
        let [include, exclude] = Self::patterns(config, what);
        Self::new(&include, &exclude)
    }

    /// Returns the patterns to include and those to exclude, under their current and their older names.
    pub(super) fn patterns(config: &Config, what: &str) -> [Vec<String>; 2] {
        let list = |names: [&str; 2]| names.map(|name| config.list(&format!("{what}.{name}"))).concat();
        [list(["include.list", "whitelist"]), list(["exclude.list", "blacklist"])]
    }

    pub(crate) fn new(include: &[String], exclude: &[String]) -> Result<Self> {
        let compile = |list: &[String]| list.iter().map(|pattern| whole(pattern)).collect::<Result<_>>();
        Ok(Self { include: compile(include)?, exclude: compile(exclude)? })
    }

    pub(crate) fn takes(&self, name: &str) -> bool {
        let any = |list: &[Regex]| list.iter().any(|pattern| pattern.is_match(name));
        (self.include.is_empty() || any(&self.include)) && !any(&self.exclude)
    }
}

/// Compiles a pattern that must match a whole name, in any letter case.
pub(crate) fn whole(pattern: &str) -> Result<Regex> {
    Regex::new(&format!("(?i)^(?:{pattern})$")).map_err(|error| Error::config(error.to_string()))
}

/// What a CDC connector captures, and under which names. A namespace is a schema in PostgreSQL and a database in
/// MySQL.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) prefix: String,
    pub(crate) tombstones: bool,
    topics: TopicNames,
    pub(crate) skips_unchanged: bool,
    pub(crate) has_table_topics: bool,
    pub(crate) resnapshot: Resnapshot,
    /// The watch over the captured tables. It is held here so that its state outlasts a reconnect.
    pub(crate) watch: Mutex<TableWatch>,
    pub(crate) snapshot: SnapshotScope,
    pub(crate) binary: Option<BinaryEncoding>,
    pub(crate) field_names: Adjustment,
    pub(crate) schema_names: Adjustment,
    pub(crate) warnings: Warnings,
    /// The signal table, from `signal.data.collection`.
    signals: String,
    /// The codes of `skipped.operations`, in lower case.
    skipped: Vec<String>,
    /// Whether the user has chosen the skipped operations, instead of leaving the default.
    is_skipping_explicit: bool,
    masks: Vec<(Regex, Mask)>,
    namespaces: Choice,
    tables: Choice,
    /// The entries of `table.include.list`, each with whether it has ever matched a table.
    entries: Vec<(String, AtomicBool)>,
    columns: Choice,
    /// The entries of `message.key.columns`: a pattern for tables, and the columns of their key.
    keys: Vec<(Regex, Vec<String>)>,
}

impl Selection {
    /// Reads the settings, whose definitions are in `table`. `namespace` is the first word of the settings that choose
    /// namespaces: `schema` or `database`.
    pub(crate) fn of(config: &Config, table: &[ConfigKey], namespace: &str) -> Result<Self> {
        check(config.originals(), table).map_err(|(key, why)| Error::config(format!("{key}: {why}")))?;

        let key = |pair: &str| -> Result<(Regex, Vec<String>)> {
            let (table, columns) = pair.rsplit_once(':').ok_or_else(|| {
                Error::config(format!("message.key.columns: {pair} is not {namespace}.table:column,…"))
            })?;
            Ok((whole(table.trim())?, columns.split(',').map(|column| column.trim().to_owned()).collect()))
        };
        let keys =
            config.string("message.key.columns").split(';').map(str::trim).filter(|pair| !pair.is_empty());

        let signal_table = config.string("signal.data.collection");
        if !signal_table.is_empty() && !signal_table.contains('.') {
            let problem = format_args!("it is not {namespace}.table, so no signals are read");
            config.warnings().warn("signal.data.collection", problem);
        }

        let (field_names, schema_names) = Adjustment::of(config);

        // Each pattern of `table.include.list` gets a flag below, which says whether the pattern has matched a table.
        let [entries, _] = Choice::patterns(config, "table");
        let topics = TopicNames {
            prefix: prefix(config).to_owned(),
            delimiter: config.string("topic.delimiter").to_owned(),
            are_distinct: has_table_topics(config.originals()),
        };

        Ok(Self {
            entries: entries.into_iter().map(|entry| (entry, AtomicBool::new(false))).collect(),
            field_names,
            schema_names,
            warnings: config.warnings().clone(),
            prefix: prefix(config).to_owned(),
            skips_unchanged: config.boolean("skip.messages.without.change"),
            has_table_topics: has_table_topics(config.originals()),
            resnapshot: Resnapshot::of(config),
            watch: Mutex::new(TableWatch::new(config, &topics)),
            topics,
            snapshot: SnapshotScope::of(config)?,
            binary: BinaryEncoding::of(config),
            tombstones: config.boolean("tombstones.on.delete"),
            skipped: config
                .list("skipped.operations")
                .iter()
                .map(|operation| operation.to_ascii_lowercase())
                .collect(),
            is_skipping_explicit: config.originals().contains_key("skipped.operations"),
            signals: config.string("signal.data.collection").replace('"', ""),
            masks: Mask::rules(config.originals())?,
            namespaces: Choice::of(config, namespace)?,
            tables: Choice::of(config, "table")?,
            columns: Choice::of(config, "column")?,
            keys: keys.map(key).collect::<Result<_>>()?,
        })
    }

    pub(crate) fn skip_truncations(&mut self, skips: bool) {
        self.skipped.retain(|operation| operation != "t");
        self.skipped.extend(skips.then(|| "t".to_owned()));
        self.is_skipping_explicit = true;
    }

    pub(crate) fn skips(&self, operation: &str) -> bool {
        self.skipped.iter().any(|skipped| skipped == operation)
    }

    pub(crate) fn topic(&self, namespace: &str, table: &str) -> String {
        self.topics.of(namespace, table)
    }

    /// Returns whether a request or a deleted topic calls for a check of the catalog. No repair may be running.
    pub(crate) fn needs_check(&self, context: &connect::SourceTaskContext) -> bool {
        let has_request = self.watch.lock().read_requests(context);
        let has_lost_topic = self.check_topics(context);
        has_request || has_lost_topic
    }

    /// See [`TableWatch::check_topics`]. The first snapshot needs this check too, because a topic may be deleted
    /// before streaming begins.
    pub(crate) fn check_topics(&self, context: &connect::SourceTaskContext) -> bool {
        let topic_of = |(namespace, table): &(String, String)| {
            self.takes_table(namespace, table).then(|| self.topic(namespace, table))
        };
        self.has_table_topics && self.watch.lock().check_topics(context, topic_of)
    }

    /// See [`TableWatch::leaves_out_keyless`].
    pub(crate) fn leaves_out_changes(&self, table: &Layout) -> bool {
        self.has_table_topics
            && table.key.is_empty()
            && self.watch.lock().leaves_out_keyless(&(table.namespace.clone(), table.name.clone()))
    }

    /// See [`TableWatch::begin_streaming`].
    pub(crate) fn begin_streaming(&self, context: &connect::SourceTaskContext) {
        self.watch
            .lock()
            .begin_streaming(|(namespace, table)| context.had_records(&self.topic(namespace, table)));
    }

    /// Returns a handle for warnings about a table. Such warnings end when the table is repaired.
    pub(crate) fn warnings_until_repair(&self, namespace: &str, table: &str) -> Warnings {
        self.warnings.caused_by(&format!("{namespace}.{table}"))
    }

    /// Handles a truncation: schedules the table's repair, or else reports that copies keep its rows. Does nothing if
    /// the user has chosen what a truncation does, and repairs are not automatic.
    pub(crate) fn check_truncation(&self, namespace: &str, table: &str) -> Result<()> {
        let is_chosen = self.is_skipping_explicit && self.resnapshot != Resnapshot::Auto;
        if is_chosen || self.is_signal_table(namespace, table) {
            return Ok(());
        }

        let mut watch = self.watch.lock();
        let name = (namespace.to_owned(), table.to_owned());
        watch.diverge(&name, Divergence::of_rows("was truncated"));
        if self.resnapshot != Resnapshot::Manual {
            return Ok(());
        }

        self.warnings_until_repair(namespace, table).lossy(
            &format!("{namespace}.{table}"),
            "it was truncated, and skipped.operations is not set (t skips truncations, none emits them)",
            "copies of the table keep its rows",
        )?;
        watch.replace_warnings(&name);
        Ok(())
    }

    /// Warns about a column that has values in existing rows, for which the log has no event.
    pub(crate) fn report_new_column(&self, namespace: &str, table: &str, column: &str) {
        let path = format!("{namespace}.{table}.{column}");
        if self.takes_column(&path) && self.resnapshot == Resnapshot::Manual {
            let problem = "it was renamed or added with a default, so copies lack its values in earlier rows";
            self.warnings_until_repair(namespace, table)
                .warn(&path, format_args!("{problem}. {SNAPSHOT_ADVICE}"));
        }
    }

    /// Counts a gap in the log that the settings accept.
    pub(crate) fn report_gap(&self, reason: impl std::fmt::Display) {
        if self.resnapshot == Resnapshot::Auto {
            let mut watch = self.watch.lock();
            for table in watch.names() {
                watch.diverge(&table, Divergence::of_gap("has missed changes"));
            }
        }
        self.warnings.lost(
            "missed changes",
            format_args!("{reason}. Even after a snapshot, copies keep the rows that were deleted meanwhile"),
        );
    }

    pub(crate) fn takes_namespace(&self, namespace: &str) -> bool {
        self.namespaces.takes(namespace)
    }

    pub(crate) fn lists_tables(&self) -> bool {
        !self.tables.include.is_empty()
    }

    /// Compares `table.include.list` with the captured tables that exist, which `tables` names as `namespace.table`.
    /// An entry that has never matched a table is reported as awaited. If an entry matched earlier but no longer does,
    /// the result describes that problem.
    pub(crate) fn check_entries(&self, tables: &[String]) -> Option<String> {
        let mut awaited = tables.is_empty().then(|| "no table matches the include lists".to_owned());
        let mut gone = None;
        for (pattern, (entry, has_matched)) in self.tables.include.iter().zip(&self.entries) {
            if tables.iter().any(|table| pattern.is_match(table)) {
                has_matched.store(true, Ordering::Relaxed);
            } else if has_matched.load(Ordering::Relaxed) {
                gone = Some(format!(
                    "{entry} of table.include.list was dropped or renamed, so it has no changes"
                ));
            } else {
                awaited.get_or_insert_with(|| format!("no table matches {entry} of table.include.list"));
            }
        }

        self.warnings.set_input_problem(InputProblem::Awaited, awaited);
        gone
    }

    pub(crate) fn takes_table(&self, namespace: &str, table: &str) -> bool {
        self.is_signal_table(namespace, table)
            || self.takes_namespace(namespace) && self.tables.takes(&format!("{namespace}.{table}"))
    }

    /// Returns the namespace and name of the signal table.
    pub(crate) fn signal_table(&self) -> Option<(&str, &str)> {
        self.signals.split_once('.')
    }

    pub(crate) fn is_signal_table(&self, namespace: &str, table: &str) -> bool {
        self.signal_table()
            .is_some_and(|own| own.0.eq_ignore_ascii_case(namespace) && own.1.eq_ignore_ascii_case(table))
    }

    /// Whether any column may be masked or left out.
    pub(crate) fn hides_columns(&self) -> bool {
        !(self.masks.is_empty() && self.columns.include.is_empty() && self.columns.exclude.is_empty())
    }

    /// The mask for `namespace.table.column`.
    pub(crate) fn mask_of(&self, column: &str) -> Option<Mask> {
        self.masks.iter().filter(|(pattern, _)| pattern.is_match(column)).map(|(_, mask)| *mask).min()
    }

    /// Whether `namespace.table.column` is part of the value.
    pub(crate) fn takes_column(&self, column: &str) -> bool {
        self.columns.takes(column)
    }

    /// The columns of a table's key, if `message.key.columns` overrides the primary key. Each entry of that setting is
    /// the name of one of `columns`, or else a pattern in any letter case. If no entry matches, the primary key
    /// applies.
    pub(crate) fn key_of<'a>(
        &self,
        namespace: &str,
        table: &str,
        columns: &[&'a str],
    ) -> Result<Option<Vec<&'a str>>> {
        let (name, mut chosen) = (format!("{namespace}.{table}"), Vec::new());
        let Some((_, entries)) = self.keys.iter().find(|(pattern, _)| pattern.is_match(&name)) else {
            return Ok(None);
        };

        for entry in entries {
            let mut found: Vec<&str> = columns.iter().copied().filter(|column| column == entry).collect();
            if found.is_empty() {
                let pattern = whole(entry)?;
                found.extend(columns.iter().filter(|column| pattern.is_match(column)));
            }
            if found.is_empty() {
                self.warnings.warn("message.key.columns", format_args!("{name} has no column {entry}"));
            }
            chosen.extend(found);
        }

        Ok(Some(chosen).filter(|chosen| !chosen.is_empty()))
    }
}
