//! Kafka Connect's data model for keys, values and headers.
//!
//! A [`Value`] is either schemaless (plain JSON gives maps) or has a [`Schema`] (databases and registries
//! give structs). The four logical types have their own variants: a [`Decimal`], a date in days, and a time
//! of day and a timestamp in milliseconds.
//!
//! ```
//! use connect::{Schema, SchemaRef, Struct, Value};
//!
//! let schema: SchemaRef = Schema::structure([
//!     ("id", Schema::int64()),
//!     ("name", Schema::string().optional()),
//!     ("price", Schema::decimal(2)),
//! ])
//! .named("shop.item")
//! .into();
//! let item = Struct::new(schema).with("id", 7i64)?.with("price", "12.50".parse::<connect::data::Decimal>()?)?;
//! assert_eq!(item.get("id"), Some(&Value::Int64(7)));
//! assert_eq!(item.get("name"), Some(&Value::Null));
//! assert_eq!(item.to_string(), "Struct{id=7,price=12.50}");
//! # Ok::<(), connect::Error>(())
//! ```

mod decimal;
mod headers;
mod schema;
mod structure;
mod value;

pub use decimal::Decimal;
pub use headers::{Header, Headers};
pub use schema::{Fields, Kind, Logical, Schema, SchemaRef};
pub use structure::Struct;
pub use value::{Map, Value};

/// A value with its optional schema.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SchemaAndValue {
    /// The schema, or `None` for a schemaless value.
    pub schema: Option<SchemaRef>,
    /// The value.
    pub value: Value,
}

impl SchemaAndValue {
    /// A schemaless null.
    pub const NULL: Self = Self { schema: None, value: Value::Null };

    /// Creates a value with a schema.
    pub fn new(schema: impl Into<SchemaRef>, value: impl Into<Value>) -> Self {
        Self { schema: Some(schema.into()), value: value.into() }
    }

    /// Creates a schemaless value.
    pub fn schemaless(value: impl Into<Value>) -> Self {
        Self { schema: None, value: value.into() }
    }
}

impl From<Struct> for SchemaAndValue {
    fn from(value: Struct) -> Self {
        Self { schema: Some(value.schema().clone()), value: Value::Struct(value) }
    }
}
