//! Caches a transform's output schema, so that it is not rebuilt for each record.

use crate::data::{Schema, SchemaRef};
use crate::error::Result;

/// The last input schema with its output schema. A topic's schema rarely changes.
#[derive(Debug, Default)]
pub(super) struct SchemaCache {
    last: Option<(SchemaRef, SchemaRef)>,
}

impl SchemaCache {
    /// Returns the cached output schema, or builds it with `make`.
    pub(super) fn of(
        &mut self,
        schema: &SchemaRef,
        make: impl FnOnce(&Schema) -> Result<Schema>,
    ) -> Result<SchemaRef> {
        if let Some((from, to)) = &self.last
            && (std::sync::Arc::ptr_eq(from, schema) || from == schema)
        {
            return Ok(to.clone());
        }
        let made: SchemaRef = make(schema)?.into();
        self.last = Some((schema.clone(), made.clone()));
        Ok(made)
    }
}

/// Returns a struct schema with the same name and other fields.
pub(super) fn with_fields<N: Into<std::sync::Arc<str>>>(
    schema: &Schema,
    fields: impl IntoIterator<Item = (N, SchemaRef)>,
) -> Schema {
    let made = Schema::structure(fields);
    Schema {
        name: schema.name.clone(),
        version: schema.version,
        doc: schema.doc.clone(),
        parameters: schema.parameters.clone(),
        ..made
    }
}
