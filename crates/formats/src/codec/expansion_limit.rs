//! Bounds the expansion of a schema's named types into an SQL type, which is a finite tree.

use crate::codec::SchemaError;
use crate::data::types::SqlType;

const DEPTH_MAX: usize = 100;
const TYPES_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Expansion {
    /// The types being expanded, with their names if they have any.
    path: Vec<Option<String>>,
    types: usize,
    /// Whether times finer than milliseconds keep their unit, instead of being plain numbers.
    pub(super) keeps_units: bool,
    /// Whether Protobuf's types are those of [`super::protobuf_exact`].
    pub(super) is_exact: bool,
}

impl Expansion {
    /// Expands one type. Inside itself, a named type becomes [`SqlType::Named`], which no column can have.
    pub(super) fn enter(
        &mut self,
        name: Option<String>,
        expand: impl FnOnce(&mut Self) -> Result<SqlType, SchemaError>,
    ) -> Result<SqlType, SchemaError> {
        if let Some(name) = name.as_ref().filter(|_| self.path.contains(&name)) {
            return Ok(SqlType::Named(format!("the recursive type {name}")));
        }
        self.types += 1;
        if self.path.len() >= DEPTH_MAX || self.types > TYPES_MAX {
            return Err(SchemaError::new(format!(
                "the schema expands to more than {DEPTH_MAX} levels or {TYPES_MAX} types"
            )));
        }
        self.path.push(name);
        let expanded = expand(self);
        self.path.pop();
        expanded
    }
}
