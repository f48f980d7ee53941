//! Reads a table's metadata. The metadata stays JSON, so that members that are unknown here survive a change.

use std::sync::Arc;

use connect::{Error, Result, SchemaRef};
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::spec::{self, PartitionField, PartitionSpec, PrimitiveType, Transform};
use serde_json::Value as Json;

use super::{failed, types};

pub(super) fn elements(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

/// Returns the directory for `data` or `metadata` files.
pub(super) fn directory(metadata: &Json, kind: &str) -> String {
    match metadata["properties"][format!("write.{kind}.path")].as_str() {
        Some(path) => path.trim_end_matches('/').to_owned(),
        None => format!("{}/{kind}", metadata["location"].as_str().unwrap_or_default().trim_end_matches('/')),
    }
}

/// Parses a table property.
pub(super) fn property<T: std::str::FromStr>(metadata: &Json, name: &str, default: T) -> Result<T> {
    let Some(text) = metadata["properties"][name].as_str() else { return Ok(default) };
    text.to_ascii_lowercase()
        .parse()
        .map_err(|_| Error::fatal(format!("the table property {name} has the invalid value '{text:.60}'")))
}

/// Checks a schema, and converts it for the file writers.
pub(super) fn typed_schema(definition: &Json) -> Result<spec::SchemaRef> {
    serde_json::from_str(&definition.to_string()).map(Arc::new).map_err(|error| {
        Error::data(format!("Iceberg does not allow the schema: {:.500}", error.to_string()))
    })
}

pub(super) fn is_avro_name(name: &str) -> bool {
    !name.starts_with(|first: char| first.is_ascii_digit())
        && name.chars().all(|character| character.is_ascii_alphanumeric() || character == '_')
}

/// Converts a partition spec for the file writers. The writers use the names of the spec's fields in an Avro schema,
/// so names that Avro forbids are replaced. That is harmless, because readers go by field ids.
pub(super) fn typed_spec(definition: &Json, schema: &spec::Schema) -> Result<PartitionSpec> {
    let mut definition = definition.clone();
    for field in definition
        .get_mut("fields")
        .and_then(Json::as_array_mut)
        .into_iter()
        .flatten()
        .filter(|field| field.is_object())
    {
        if !is_avro_name(field["name"].as_str().unwrap_or_default()) {
            field["name"] = format!("field_{}", field["field-id"]).into();
        }
    }

    let spec: PartitionSpec = serde_json::from_str(&definition.to_string()).map_err(failed)?;
    spec.partition_type(schema)
        .map_err(|error| Error::config(format!("cannot partition the table: {}", error.message())))?;

    let is_unsupported = |field: &&PartitionField| {
        matches!(
            (field.transform, source_type(field, schema)),
            (Transform::Identity, Some(PrimitiveType::Uuid))
                | (Transform::Truncate(_), Some(PrimitiveType::Binary))
        )
    };
    if let Some(field) = spec.fields().iter().find(is_unsupported) {
        return Err(Error::config(format!(
            "cannot partition by {}: the transform {} is not supported for the type of its column",
            field.name, field.transform
        )));
    }
    Ok(spec)
}

pub(super) fn spec_by_id(metadata: &Json, id: i32, schema: &spec::Schema) -> Result<PartitionSpec> {
    let found = elements(&metadata["partition-specs"]).find(|spec| spec["spec-id"] == id);
    typed_spec(found.ok_or_else(|| Error::fatal(format!("the table lacks the partition spec {id}")))?, schema)
}

pub(super) fn source_type<'a>(field: &PartitionField, schema: &'a spec::Schema) -> Option<&'a PrimitiveType> {
    schema.field_by_id(field.source_id)?.field_type.as_primitive_type()
}

/// A table's current schema and partition spec.
pub(super) struct Layout {
    pub(super) definition: Json,
    pub(super) columns: SchemaRef,
    pub(super) schema: spec::SchemaRef,
    pub(super) arrow: arrow_schema::SchemaRef,
    pub(super) spec: PartitionSpec,
    pub(super) aliases: types::Aliases,
}

impl Layout {
    pub(super) fn of(metadata: &Json) -> Result<Self> {
        let current = |list: &str, id: &str, current_id: &str| {
            let found = elements(&metadata[list]).find(|element| element[id] == metadata[current_id]);
            found.ok_or_else(|| {
                Error::fatal(format!("the table's metadata lacks the current one of its {list}"))
            })
        };
        let definition = current("schemas", "schema-id", "current-schema-id")?.clone();
        let schema = typed_schema(&definition).map_err(failed)?;

        // A column's aliases come from the table's name mapping, and from the original names of renamed fields.
        let mapping = metadata["properties"]["schema.name-mapping.default"].as_str().unwrap_or("[]");
        let mapping: Json = serde_json::from_str(mapping)
            .map_err(|error| failed(error).within("schema.name-mapping.default"))?;
        let (mut aliases, mut fields) = (types::Aliases::new(), Vec::from_iter(elements(&mapping)));
        while let Some(field) = fields.pop() {
            aliases.insert(
                field["field-id"].to_string(),
                elements(&field["names"]).filter_map(Json::as_str).map(str::to_owned).collect(),
            );
            fields.extend(elements(&field["fields"]));
        }
        types::add_original_names(&definition, &mut aliases);

        let spec = typed_spec(current("partition-specs", "spec-id", "default-spec-id")?, &schema)?;
        let arrow = Arc::new(schema_to_arrow_schema(&schema).map_err(failed)?);
        Ok(Self { columns: types::schema(&definition).into(), definition, schema, arrow, spec, aliases })
    }
}
