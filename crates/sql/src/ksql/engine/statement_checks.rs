//! Refuses statements that would destroy data, or whose settings would be ignored. Legacy statements are replayed without them.

use super::Engine;
use crate::error::{Error, Result};
use crate::ksql::catalog::{Source, Windowing};
use crate::record_formats::{Encoding, Format};
use crate::settings::With;
use crate::syntax::statement::{Create, Kind, Statement};

impl Engine {
    /// Refuses to delete a topic that other sources use, and any setting of INSERT INTO other than QUERY_ID.
    pub(super) fn check_statement(&self, statement: &Statement) -> Result<()> {
        if self.catalog.is_legacy() {
            return Ok(());
        }

        if let Statement::Drop { name, delete_topic: true, .. } = statement
            && let Some(source) = self.catalog.sources.get(name)
        {
            let topic = &source.topic;
            let others = self.sharing_topic(source).join(", ");
            if !others.is_empty() {
                return Err(Error::statement(format!(
                    "Refusing to delete topic. Found other data sources ({others}) using topic {topic}"
                )));
            }
        }

        if let Statement::InsertSelect { settings, .. } = statement
            && let Some((name, _)) = settings.iter().find(|(name, _)| name != "QUERY_ID")
        {
            return Err(Error::statement(format!("Invalid config variable(s) in the WITH clause: {name}")));
        }
        Ok(())
    }

    /// The other sources on the same topic.
    pub(crate) fn sharing_topic(&self, source: &Source) -> Vec<&str> {
        self.catalog
            .sources
            .values()
            .filter(|other| other.topic == source.topic && other.name != source.name)
            .map(|other| other.name.as_str())
            .collect()
    }

    /// Checks that the schema named by a schema id is of the declared format. Records would otherwise be written with
    /// that schema, whatever the format says.
    fn check_schema_type(&self, encoding: &Encoding, part: &str) -> Result<()> {
        let Some(id) = encoding.schema_id.filter(|_| encoding.format.registers().is_some()) else {
            return Ok(());
        };
        let format = match *self.catalog.schemas.0.schema(id)? {
            registry::Schema::Avro(..) => Format::Avro,
            registry::Schema::Protobuf(_) => Format::Protobuf,
            registry::Schema::Json(..) => Format::JsonSr,
        };
        if format != encoding.format {
            return Err(Error::statement(format!(
                "{part}_SCHEMA_ID {id} is a schema for {}, but {part}_FORMAT is {}.",
                format.name(),
                encoding.format.name()
            )));
        }
        Ok(())
    }

    /// Refuses settings of the WITH clause that are out of range or that would have no effect. A statement that is
    /// replayed from an older format of the command topic skips the checks that are newer than that format, and a
    /// legacy statement (format 1) skips all.
    pub(super) fn check_settings(&self, create: &Create, source: &Source) -> Result<()> {
        if self.catalog.is_legacy() {
            return Ok(());
        }

        // As in Kafka, a retention of -1 is unlimited, and -1 replicas are the broker's default.
        let with = With::read(&create.settings)?;
        for (name, least, most) in [
            ("RETENTION_MS", -1, i64::MAX),
            ("PARTITIONS", 1, i32::MAX.into()),
            ("REPLICAS", -1, i16::MAX.into()),
        ] {
            if let Some(number) = with.number(name)?.filter(|number| !(least..=most).contains(number)) {
                return Err(Error::statement(format!(
                    "Configuration {name} is invalid: {number} is out of range"
                )));
            }
        }

        // Only a declared source takes its window size from the WITH clause. The planner checks the windows of a
        // query.
        if create.query.is_none()
            && self.catalog.plan_version().validates_windows()
            && let Some(Windowing::Time { size: ..=0, .. }) = source.windowing
        {
            return Err(Error::statement("Configuration WINDOW_SIZE is invalid: it must be positive"));
        }
        if !self.catalog.replays_format_before(11) {
            self.check_schema_type(&source.key, "KEY")?;
            self.check_schema_type(&source.value, "VALUE")?;
        }

        // Each entry is a setting, whether it applies to this source, and the reason to show if it does not.
        let has = |name| with.text(name).is_some();
        let conditions = [
            (
                "RETENTION_MS",
                source.kind == Kind::Stream || source.windowing.is_some() || has("CLEANUP_POLICY"),
                "Non-windowed tables do not support retention",
            ),
            ("WINDOW_SIZE", has("WINDOW_TYPE"), "It needs WINDOW_TYPE"),
            ("WINDOW_TYPE", create.query.is_none(), "The query decides the windows"),
            ("TIMESTAMP_FORMAT", has("TIMESTAMP"), "It needs TIMESTAMP"),
            (
                "KEY_DELIMITER",
                source.key.format == Format::Delimited,
                "Only the DELIMITED format has a delimiter",
            ),
            (
                "VALUE_DELIMITER",
                source.value.format == Format::Delimited,
                "Only the DELIMITED format has a delimiter",
            ),
            ("QUERY_ID", false, "It applies to INSERT INTO"),
        ];
        match conditions.iter().find(|(name, applies, _)| has(name) && !applies) {
            Some((name, _, reason)) => Err(Error::statement(format!(
                "Invalid config variable in the WITH clause: {name}. {reason}."
            ))),
            None => Ok(()),
        }
    }
}
