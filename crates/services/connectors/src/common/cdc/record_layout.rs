//! The topic, key and value of a table's records, whatever the database.

use std::collections::HashMap;
use std::sync::Arc;

use connect::data::Kind;
use connect::{
    CapturedTable, ConnectRecord, Error, Result, Schema, SchemaAndValue, SchemaRef, SourceTaskContext,
    Struct, Sweep, Value,
};

use super::column_masking::Mask;
use super::envelope;
use super::include_exclude::Selection;

/// A column of a table.
pub(crate) struct Field<'a> {
    pub(crate) name: &'a str,
    /// The schema of the column's type.
    pub(crate) schema: &'a Schema,
    pub(crate) required: bool,
    pub(crate) default: Option<Value>,
    /// The column's position in the primary key.
    pub(crate) key: Option<i32>,
}

/// How the rows of one table become records.
pub(crate) struct Layout {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) topic: Arc<str>,
    /// Whether this table is the signal table.
    pub(crate) has_signals: bool,
    /// Indexes of the key's columns. Column filters do not apply to the key.
    pub(crate) key: Vec<usize>,
    /// Whether `key` is the primary key, and so identifies a row.
    has_primary_key: bool,
    /// Indexes of the value's columns, with their masks.
    value: Vec<(usize, Option<Mask>)>,
    key_schema: SchemaRef,
    value_schema: SchemaRef,
    pub(crate) envelope: SchemaRef,
}

pub(crate) struct Row {
    pub(crate) key: Option<Struct>,
    pub(crate) value: Struct,
}

/// Replaces the characters that a topic name cannot have.
pub(crate) fn topic_name(name: &str) -> String {
    name.replace(|character: char| !character.is_ascii_alphanumeric() && !"._-".contains(character), "_")
}

/// Names the topics of tables.
#[derive(Clone, Debug)]
pub(crate) struct TopicNames {
    pub(crate) prefix: String,
    pub(crate) delimiter: String,
    /// Whether a name with replaced characters ends with a checksum of the original, so that two tables do not share a topic.
    pub(crate) are_distinct: bool,
}

impl TopicNames {
    pub(crate) fn of(&self, namespace: &str, table: &str) -> String {
        let topic = topic_name(&[&self.prefix, namespace, table].join(&self.delimiter));
        let path = format!("{namespace}.{table}");
        if !self.are_distinct || topic_name(&path) == path {
            return topic;
        }
        let mut checksum = flate2::Crc::new();
        checksum.update(path.as_bytes());
        format!("{topic}_{:08x}", checksum.sum())
    }
}

impl Layout {
    /// Chooses the columns of a table's key and value, and builds their schemas. `source` is the schema of the
    /// envelope's field `source`.
    pub(crate) fn new(
        namespace: &str,
        name: &str,
        fields: &[Field<'_>],
        selection: &Selection,
        source: &SchemaRef,
    ) -> Result<Self> {
        // The signal table, whose rows request snapshots, shows all its columns. `chosen_key` has the columns that
        // `message.key.columns` names instead of the primary key.
        let has_signals = selection.is_signal_table(namespace, name);
        let chosen_key =
            selection.key_of(namespace, name, &Vec::from_iter(fields.iter().map(|field| field.name)))?;
        let is_key = |field: &Field<'_>| {
            chosen_key.as_ref().map_or(field.key.is_some(), |key| key.contains(&field.name))
        };

        let (mut key, mut value) = (Vec::new(), Vec::new());
        for (index, field) in fields.iter().enumerate() {
            let path = format!("{namespace}.{name}.{}", field.name);
            let is_shown = has_signals || selection.takes_column(&path);
            let mask = selection.mask_of(&path);

            // `Mask::Stars` replaces a value by asterisks, which only a text field can hold. The other mask only
            // truncates. A key is never masked, so it would reveal the value.
            if matches!(mask, Some(Mask::Stars(_)))
                && (is_key(field) || is_shown && field.schema.kind != Kind::String)
            {
                return Err(Error::config(format!(
                    "cannot mask {path}: only text columns outside the key can be masked"
                )));
            }

            if is_key(field) {
                key.push(index);
            }
            if is_shown {
                value.push((index, mask));
            }
        }

        // `Field::key` is a column's position in the primary key.
        if chosen_key.is_none() {
            key.sort_by_key(|index| fields[*index].key);
        }

        // Adjusting the names for Avro can give two columns the same field name.
        let names: Vec<_> = fields.iter().map(|field| selection.field_names.field(field.name)).collect();
        let mut used = HashMap::new();
        for index in key.iter().copied().chain(value.iter().map(|(index, _)| *index)) {
            if let Some(other) = used.insert(&names[index], index).filter(|other| *other != index) {
                return Err(Error::config(format!(
                    "{namespace}.{name}: the columns {} and {} both become the field {}; exclude one, or use field.name.adjustment.mode=avro_unicode",
                    fields[other].name, fields[index].name, names[index]
                )));
            }
        }

        let key_fields = key.iter().map(|index| {
            let Field { schema, required, key, .. } = &fields[*index];
            (&*names[*index], Schema { optional: !required && key.is_none(), ..(*schema).clone() })
        });
        let value_fields = value.iter().map(|(index, mask)| {
            let Field { schema, required, default, .. } = &fields[*index];
            // A nullable column gets no default, because converters would substitute it for a real NULL.
            let default = default.clone().filter(|value| *required && mask.is_none() && !value.is_null());
            (&*names[*index], Schema { optional: !required, default, ..(*schema).clone() })
        });

        let topic = selection.topic(namespace, name);
        let prefix = selection.schema_names.schema(&topic);
        let value_schema: SchemaRef =
            Schema::structure(value_fields).named(format!("{prefix}.Value")).optional().into();
        Ok(Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            key_schema: Schema::structure(key_fields).named(format!("{prefix}.Key")).into(),
            envelope: envelope::schema(&prefix, &value_schema, source).into(),
            topic: topic.into(),
            has_signals,
            has_primary_key: chosen_key.is_none() && !key.is_empty(),
            key,
            value,
            value_schema,
        })
    }

    /// Returns the indexes of the key's columns, if they identify a row.
    pub(crate) fn primary_key(&self) -> Option<&[usize]> {
        self.has_primary_key.then_some(&self.key)
    }

    /// Asks the worker to prepare the table's topic, if the connector has `ottla.table.topics`.
    pub(crate) fn declare(&self, selection: &Selection, context: &SourceTaskContext) {
        if !selection.has_table_topics || self.has_signals {
            return;
        }
        let schema = format!("{}_{}", selection.prefix, self.namespace);
        let mut table =
            CapturedTable::new(self.topic.clone(), schema, self.name.clone(), self.value_schema.clone());
        table.key = self.has_primary_key.then(|| self.key_schema.clone());
        context.declare_table(table);
    }

    /// Returns the sweep for this table's topic, with no rows counted yet, or `None` if no primary key identifies its
    /// rows.
    pub(crate) fn sweep(&self) -> Option<Sweep> {
        self.has_primary_key.then(|| Sweep::new(self.topic.clone(), 0))
    }

    /// Builds a row, calling `read` only for the columns of the key and the value. A column for which `is_placeholder`
    /// holds is not masked.
    pub(crate) fn row(
        &self,
        read: impl Fn(usize) -> Result<Value>,
        is_placeholder: impl Fn(usize) -> bool,
    ) -> Result<Row> {
        let (mut key, mut value) = (Vec::with_capacity(self.key.len()), Vec::with_capacity(self.value.len()));
        for index in &self.key {
            key.push(read(*index)?);
        }
        for (index, mask) in &self.value {
            value.push(match mask {
                Some(mask) if !is_placeholder(*index) => mask.apply(read(*index)?),
                _ => read(*index)?,
            });
        }

        Ok(Row {
            key: if key.is_empty() { None } else { Some(Struct::of(self.key_schema.clone(), key)?) },
            value: Struct::of(self.value_schema.clone(), value)?,
        })
    }

    /// Whether `holds` is true for the index of each column of the key and the value.
    pub(crate) fn all_columns(&self, holds: impl Fn(usize) -> bool) -> bool {
        self.key.iter().copied().chain(self.value.iter().map(|(index, _)| *index)).all(holds)
    }

    /// The dead letter for a row that cannot be converted, without its masked and excluded columns.
    pub(crate) fn dead_letter(&self, text: impl Fn(usize) -> Option<String>) -> ConnectRecord {
        let columns = self.value.iter().zip(self.value_schema.fields().iter());
        let entries = columns
            .filter(|((_, mask), _)| mask.is_none())
            .filter_map(|((index, _), (name, _))| Some((&**name, text(*index)?)));
        ConnectRecord::new(self.topic.clone(), SchemaAndValue::schemaless(Value::map(entries)))
    }
}
