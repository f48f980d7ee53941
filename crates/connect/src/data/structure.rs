//! A value with named fields. Invariant: there is one value for each field of the schema, in its order.

use std::fmt;

use super::{Kind, SchemaRef, Value};
use crate::error::{Error, Result};

/// A struct.
#[derive(Clone, Debug, PartialEq)]
pub struct Struct {
    schema: SchemaRef,
    values: Vec<Value>,
}

impl Struct {
    /// Creates a struct whose fields are all null. Panics if the schema is not a struct schema.
    pub fn new(schema: impl Into<SchemaRef>) -> Self {
        let schema = schema.into();
        assert!(
            matches!(schema.kind, Kind::Struct(_)),
            "a struct needs a STRUCT schema, not {}",
            schema.kind
        );
        let values = vec![Value::Null; schema.fields().len()];
        Self { schema, values }
    }

    /// Creates a struct from values in field order. The values are not validated against the field schemas.
    ///
    /// # Errors
    /// When there are more or fewer values than fields.
    pub fn of(schema: SchemaRef, values: Vec<Value>) -> Result<Self> {
        let fields = schema.fields().len();
        if fields != values.len() {
            return Err(Error::data(format!("{} values for a struct of {fields} fields", values.len())));
        }
        Ok(Self { schema, values })
    }

    /// Returns the schema.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns a field's value, which may be null, or `None` if there is no such field.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.values.get(self.schema.fields().index_of(name)?)
    }

    /// Sets a field.
    ///
    /// # Errors
    /// When there is no such field, or when the value does not fit its schema.
    pub fn put(&mut self, name: &str, value: impl Into<Value>) -> Result<()> {
        let value = value.into();
        let Some(index) = self.schema.fields().index_of(name) else {
            return Err(Error::data(format!("{name} is not a valid field name")));
        };
        let schema = self.schema.fields().get(name).expect("its index was found");
        value.check(schema).map_err(|error| error.within(format!("field {name}")))?;
        self.values[index] = value;
        Ok(())
    }

    /// Sets a field, and returns the struct.
    ///
    /// # Errors
    /// Those of [`Struct::put`].
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Result<Self> {
        self.put(name, value)?;
        Ok(self)
    }

    /// Iterates over names and values in field order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> {
        self.schema.fields().iter().map(|(name, _)| &**name).zip(&self.values)
    }

    /// Returns the values in field order.
    pub fn values(&self) -> &[Value] {
        &self.values
    }

    /// Consumes the struct, and returns its values.
    pub fn into_values(self) -> Vec<Value> {
        self.values
    }
}

/// Formats like Kafka's `Struct.toString`, which omits null fields.
impl fmt::Display for Struct {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Struct{")?;
        let present = self.iter().filter(|(_, value)| **value != Value::Null);
        for (index, (name, value)) in present.enumerate() {
            write!(f, "{}{name}={value}", if index == 0 { "" } else { "," })?;
        }
        f.write_str("}")
    }
}
