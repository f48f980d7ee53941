//! Creates a table, and changes its schema for new records.

use connect::{Config, Error, Release, Result, SchemaAndValue, SinkRecord};
use serde_json::{Value as Json, json};

use super::Table;
use crate::iceberg::added_columns::AddedColumns;
use crate::iceberg::catalog::{CONFLICTS_MAX, Catalog, Turn, back_off};
use crate::iceberg::metadata::{elements, typed_schema, typed_spec};
use crate::iceberg::types::{self, Aliases, Evolution, NameMatcher};
use crate::iceberg::{partition, upkeep};

/// Creates a table whose schema is inferred from its first value. `later` records help to choose the types of numbers.
pub(in crate::iceberg) async fn create(
    name: &str,
    first: &SchemaAndValue,
    later: &[SinkRecord],
    catalog: &mut Catalog,
    config: &Config,
) -> Result<()> {
    let names = NameMatcher { ignores_case: false, aliases: &Aliases::new() };
    let mut evolution = Evolution {
        last_id: 0,
        keeps_required: !config.boolean("iceberg.tables.schema-force-optional"),
        names,
        release: config.created_by(),
    };
    let inferred =
        evolution.infer(first.schema.as_deref(), &first.value).filter(|kind| kind["type"] == "struct");
    let mut definition = inferred.ok_or_else(|| {
        Error::data(format!("a {} has no fields that could be columns", first.value.kind()))
    })?;
    widen_new_columns(&mut definition, 0, first, later, evolution.release);
    for (name, schema) in AddedColumns::of(config).iter().flat_map(AddedColumns::columns) {
        evolution.declare(&mut definition, name, schema);
    }
    definition["schema-id"] = 0.into();

    let terms = config.originals().get(&format!("iceberg.table.{name}.partition-by"));
    let terms = terms.map_or(config.string("iceberg.tables.default-partition-by"), String::as_str);
    partition::make_sources_temporal(terms, &mut definition, &first.value, config.warnings())?;
    let spec = partition::define(terms, &types::schema(&definition))?;
    typed_spec(&spec, &*typed_schema(&definition)?)?;

    let mut properties = config.with_prefix("iceberg.tables.auto-create-props.");
    properties.entry("format-version".to_owned()).or_insert("2".to_owned());
    upkeep::add_defaults(&mut properties, config);
    catalog
        .create(name, json!({"schema": definition, "partition-spec": spec, "properties": properties}))
        .await
}

/// Turns new `long` columns into `double` if the first or a later schemaless record has a fraction there. JSON has one
/// type of number, and Iceberg cannot give a `long` column fractions afterwards.
fn widen_new_columns(
    definition: &mut Json,
    last_old_id: i64,
    first: &SchemaAndValue,
    later: &[SinkRecord],
    release: Release,
) {
    if first.schema.is_some() || release < Release::V1_1 {
        return;
    }
    types::widen_new_integers(definition, &first.value, last_old_id);
    for record in later {
        types::widen_new_integers(definition, &record.record.value.value, last_old_id);
    }
}

impl Table {
    /// Returns the evolved schema that a value needs, with its highest field id, or `None` if it is unchanged.
    fn extended(
        &self,
        data: &SchemaAndValue,
        later: &[SinkRecord],
        release: Release,
    ) -> Result<Option<(Json, i64)>> {
        let last_id = self.loaded.metadata["last-column-id"].as_i64().unwrap_or(0);
        let mut evolution =
            Evolution { last_id, keeps_required: false, names: self.converter().names, release };
        let mut definition = self.layout.definition.clone();
        evolution.extend(&mut definition, data.schema.as_deref(), &data.value);
        if definition == self.layout.definition {
            return Ok(None);
        }

        widen_new_columns(&mut definition, last_id, data, later, release);
        // A record that would fail anyway must not change the table.
        typed_schema(&definition)?;
        self.converter().convert(&data.value, None, &types::schema(&definition).into())?;
        Ok(Some((definition, evolution.last_id)))
    }

    pub(super) async fn evolve(
        &mut self,
        data: &SchemaAndValue,
        later: &[SinkRecord],
        catalog: &mut Catalog,
    ) -> Result<()> {
        let release = catalog.config.created_by();
        self.change_schema(catalog, |table| table.extended(data, later, release)).await
    }

    /// Commits a new schema, and retries after a conflict. `change` returns the new schema with its highest field id,
    /// or `None` if the current schema will do.
    pub(super) async fn change_schema(
        &mut self,
        catalog: &mut Catalog,
        change: impl Fn(&Self) -> Result<Option<(Json, i64)>>,
    ) -> Result<()> {
        if change(self)?.is_none() {
            return Ok(());
        }

        // The waiting rows are committed first, because the layout follows the table's only while none wait.
        self.commit(catalog).await?;
        for attempt in 0..CONFLICTS_MAX {
            self.reload(catalog).await?;
            let Some((mut definition, last_id)) = change(self)? else { return Ok(()) };

            let metadata = &self.loaded.metadata;
            definition["schema-id"] = next_id(&metadata["schemas"], "schema-id").into();
            let requirements = json!([
                {"type": "assert-table-uuid", "uuid": metadata["table-uuid"]},
                {"type": "assert-current-schema-id", "current-schema-id": metadata["current-schema-id"]},
                {"type": "assert-last-assigned-field-id", "last-assigned-field-id": metadata["last-column-id"]},
            ]);

            // The schema id -1 stands for the schema that this commit adds.
            let updates = json!([
                {"action": "add-schema", "schema": definition, "last-column-id": last_id},
                {"action": "set-current-schema", "schema-id": -1},
            ]);

            // After a commit that succeeds, the next round finds nothing left to change, and returns.
            if !catalog.commit(&self.name, requirements, updates).await? {
                back_off(attempt).await;
            }
        }
        Err(Error::retriable("other writers keep changing the table's schema"))
    }

    /// Adds a partition spec without fields, which deletes need in order to apply to all partitions. The spec does not
    /// become the default.
    pub(super) async fn add_unpartitioned_spec(&self, turn: Turn, catalog: &mut Catalog) -> Result<()> {
        let metadata = &self.loaded.metadata;
        let requirements = json!([{"type": "assert-table-uuid", "uuid": metadata["table-uuid"]}]);
        let spec = json!({"spec-id": next_id(&metadata["partition-specs"], "spec-id"), "fields": []});
        catalog
            .commit_in(turn, &self.name, requirements, json!([{"action": "add-spec", "spec": spec}]))
            .await
            .map(drop)
    }
}

fn next_id(list: &Json, field: &str) -> i64 {
    elements(list).filter_map(|element| element[field].as_i64()).max().unwrap_or(0) + 1
}
