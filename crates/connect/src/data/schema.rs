//! Connect schemas: a value's type, whether it is optional, and the name that marks a logical type.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

use indexmap::IndexMap;

use super::Value;

/// A shared schema. All values of a column refer to the same one.
pub type SchemaRef = Arc<Schema>;

/// The type of a value, with the schemas of its elements or fields.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the variant names are self-explanatory")]
pub enum Kind {
    Int8,
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
    Boolean,
    String,
    Bytes,
    Array(SchemaRef),
    Map(SchemaRef, SchemaRef),
    Struct(Fields),
}

/// The fields of a struct, in their order.
#[derive(Clone, Debug, Default)]
pub struct Fields {
    by_name: IndexMap<Arc<str>, SchemaRef>,
    has_plain_names: bool,
}

/// A logical type: a primitive type whose schema name gives it a meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logical {
    /// Bytes that hold the unscaled value of a decimal with this scale.
    Decimal(i32),
    /// An int32 of days since the epoch.
    Date,
    /// An int32 of milliseconds since midnight.
    Time,
    /// An int64 of milliseconds since the epoch.
    Timestamp,
}

/// A schema.
#[derive(Clone, Debug, PartialEq)]
pub struct Schema {
    /// The type of the value.
    pub kind: Kind,
    /// Whether the value may be null.
    pub optional: bool,
    /// The schema's name, such as `shop.item`.
    pub name: Option<String>,
    /// The version of the named schema.
    pub version: Option<i32>,
    /// The schema's documentation.
    pub doc: Option<String>,
    /// Free-form annotations, such as the scale of a decimal.
    pub parameters: BTreeMap<String, String>,
    /// The default value, which replaces a null.
    pub default: Option<Value>,
}

const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
const DATE: &str = "org.apache.kafka.connect.data.Date";
const TIME: &str = "org.apache.kafka.connect.data.Time";
const TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";
const SCALE: &str = "scale";

macro_rules! plain {
    ($($function:ident $kind:ident,)*) => {
        impl Schema {
            $(#[doc = concat!("A required ", stringify!($function), ".")]
            pub fn $function() -> Self {
                Self::of(Kind::$kind)
            })*
        }
    };
}

plain! {
    int8 Int8, int16 Int16, int32 Int32, int64 Int64, float32 Float32, float64 Float64,
    boolean Boolean, string String, bytes Bytes,
}

impl Schema {
    /// Creates a required schema of this type.
    pub fn of(kind: Kind) -> Self {
        Self {
            kind,
            optional: false,
            name: None,
            version: None,
            doc: None,
            parameters: BTreeMap::new(),
            default: None,
        }
    }

    /// Creates an array schema.
    pub fn array(of: impl Into<SchemaRef>) -> Self {
        Self::of(Kind::Array(of.into()))
    }

    /// Creates a map schema.
    pub fn map(keys: impl Into<SchemaRef>, values: impl Into<SchemaRef>) -> Self {
        Self::of(Kind::Map(keys.into(), values.into()))
    }

    /// Creates a struct schema. A repeated field name keeps its first position and takes its last schema.
    pub fn structure<N: Into<Arc<str>>, S: Into<SchemaRef>>(
        fields: impl IntoIterator<Item = (N, S)>,
    ) -> Self {
        let fields = fields.into_iter().map(|(name, schema)| (name.into(), schema.into()));
        let by_name: IndexMap<Arc<str>, SchemaRef> = fields.collect();
        let has_plain_names =
            by_name.keys().all(|name| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'));
        Self::of(Kind::Struct(Fields { by_name, has_plain_names }))
    }

    /// Creates a `Decimal` schema with this scale.
    pub fn decimal(scale: i32) -> Self {
        Self::bytes().named(DECIMAL).version(1).parameter(SCALE, scale.to_string())
    }

    /// Creates a `Date` schema.
    pub fn date() -> Self {
        Self::int32().named(DATE).version(1)
    }

    /// Creates a `Time` schema.
    pub fn time() -> Self {
        Self::int32().named(TIME).version(1)
    }

    /// Creates a `Timestamp` schema.
    pub fn timestamp() -> Self {
        Self::int64().named(TIMESTAMP).version(1)
    }

    /// Allows null.
    pub fn optional(mut self) -> Self {
        self.optional = true;
        self
    }

    /// Sets the name.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the version.
    pub fn version(mut self, version: i32) -> Self {
        self.version = Some(version);
        self
    }

    /// Sets the documentation.
    pub fn doc(mut self, doc: impl Into<String>) -> Self {
        self.doc = Some(doc.into());
        self
    }

    /// Adds a parameter.
    pub fn parameter(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.parameters.insert(name.into(), value.into());
        self
    }

    /// Sets the default value.
    pub fn default(mut self, value: impl Into<Value>) -> Self {
        self.default = Some(value.into());
        self
    }

    /// Returns the logical type that the schema's name denotes, if any.
    pub fn logical(&self) -> Option<Logical> {
        match (self.name.as_deref()?, &self.kind) {
            (DECIMAL, Kind::Bytes) => Some(Logical::Decimal(
                self.parameters.get(SCALE).and_then(|scale| scale.parse().ok()).unwrap_or(0),
            )),
            (DATE, Kind::Int32) => Some(Logical::Date),
            (TIME, Kind::Int32) => Some(Logical::Time),
            (TIMESTAMP, Kind::Int64) => Some(Logical::Timestamp),
            _ => None,
        }
    }

    /// Returns the fields of a struct. Any other type has no fields.
    pub fn fields(&self) -> &Fields {
        static NONE: LazyLock<Fields> = LazyLock::new(Fields::default);
        match &self.kind {
            Kind::Struct(fields) => fields,
            _ => &NONE,
        }
    }
}

impl Fields {
    /// Returns the schema of a field.
    pub fn get(&self, name: &str) -> Option<&SchemaRef> {
        self.by_name.get(name)
    }

    /// Returns the index of a field.
    pub fn index_of(&self, name: &str) -> Option<usize> {
        // Comparing a few names is faster than hashing one.
        if self.by_name.len() <= 16 {
            self.by_name.keys().position(|own| **own == *name)
        } else {
            self.by_name.get_index_of(name)
        }
    }

    /// Iterates over names and schemas in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Arc<str>, &SchemaRef)> {
        self.by_name.iter()
    }

    /// Returns whether the names are known to need no escaping, which saves a check for each record.
    pub(crate) fn has_plain_names(&self) -> bool {
        self.has_plain_names
    }

    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns whether there are no fields.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }
}

/// Field order is significant.
impl PartialEq for Fields {
    fn eq(&self, other: &Self) -> bool {
        self.by_name.iter().eq(other.by_name.iter())
    }
}

/// Formats the type's name as Kafka's messages do.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Int8 => "INT8",
            Self::Int16 => "INT16",
            Self::Int32 => "INT32",
            Self::Int64 => "INT64",
            Self::Float32 => "FLOAT32",
            Self::Float64 => "FLOAT64",
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Bytes => "BYTES",
            Self::Array(_) => "ARRAY",
            Self::Map(..) => "MAP",
            Self::Struct(_) => "STRUCT",
        })
    }
}
