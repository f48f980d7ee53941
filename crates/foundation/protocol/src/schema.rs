//! Message schemas as data, for code that handles all messages generically.

/// The definition of a message.
#[derive(Debug)]
pub struct Schema {
    /// The message's name, such as `ProduceRequest`.
    pub name: &'static str,
    /// The kind of the message.
    pub kind: MessageKind,
    /// The API key, or the number of a record's type.
    pub key: Option<i16>,
    /// The first version.
    pub min: i16,
    /// The last version, inclusive.
    pub max: i16,
    /// The first version with compact lengths and tagged fields; `i16::MAX` if no version has them.
    pub flexible: i16,
    /// The fields, in the order in which they are written.
    pub fields: &'static [Field],
}

impl Schema {
    /// The request or response of an API.
    pub fn of_api(key: crate::api::ApiKey, kind: MessageKind) -> Option<&'static Self> {
        crate::find_schema(|schema| schema.key == Some(key.0) && schema.kind == kind)
    }

    /// Whether the message has this version.
    pub fn has_version(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// Whether this version is flexible.
    pub fn is_flexible(&self, version: i16) -> bool {
        version >= self.flexible
    }
}

/// The kind of a message, which determines how the message is framed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// A request's body.
    Request,
    /// A response's body.
    Response,
    /// A request or response header.
    Header,
    /// Data embedded in a bytes field.
    Data,
    /// A record's value in the metadata log, in a control batch, or a small file.
    Record,
    /// A record's key in a coordinator's log.
    Key,
    /// A record's value in a coordinator's log.
    Value,
}

/// The definition of a field.
#[derive(Debug)]
pub struct Field {
    /// Kafka's name.
    pub name: &'static str,
    /// The type, or that of the elements.
    pub kind: Kind,
    /// Whether the field is an array.
    pub array: bool,
    /// The first and last version that have the field.
    pub versions: (i16, i16),
    /// The first and last version in which the field may be null.
    pub nullable: Option<(i16, i16)>,
    /// The default as text: `null`, a number, `true`; empty for zero, false and empty values.
    pub default: &'static str,
    /// The tag, if this is a tagged field.
    pub tag: Option<u32>,
    /// Whether the field may be dropped silently in a version that lacks it.
    pub ignorable: bool,
    /// Whether the field keeps the classic length prefix in flexible versions.
    pub classic: bool,
}

impl Field {
    /// Whether `version` has the field.
    pub fn is_in(&self, version: i16) -> bool {
        (self.versions.0..=self.versions.1).contains(&version)
    }

    /// Whether the field may be null in `version`.
    pub fn is_nullable_in(&self, version: i16) -> bool {
        self.nullable.is_some_and(|(from, to)| (from..=to).contains(&version))
    }
}

/// The type of a field or of its elements.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the variant names are self-explanatory")]
pub enum Kind {
    Bool,
    I8,
    I16,
    I32,
    I64,
    U16,
    U32,
    F64,
    /// An error code in two bytes.
    Error,
    Uuid,
    String,
    Bytes,
    /// Record batches.
    Records,
    Struct(&'static [Field]),
}
