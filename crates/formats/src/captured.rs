//! The headers and descriptions that Connect adds to the records that it captures, and that sinks and SQL read.

use serde::{Deserialize, Serialize};

use crate::schema_id::Part;

/// What change data capture writes by default for a large value that an UPDATE has not changed.
pub const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// The setting with which a connector keeps each table in a compacted topic, and describes it for SQL.
pub const TABLE_TOPICS: &str = "ottla.table.topics";

/// Reads [`TABLE_TOPICS`] from the settings of a connector, which `setting` looks up by name.
#[doc(hidden)]
pub fn has_table_topics<'a>(setting: impl FnOnce(&str) -> Option<&'a str>) -> bool {
    setting(TABLE_TOPICS).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The header that names the schemas of a key and a value that are JSON without an envelope.
///
/// ```text
/// k:p:Jx0Zb1yq3VYc8hGd:5f3a09c2,v:t:u7Kq-2mWn4TzR_0a:0b77e1d4
/// │ │ │                └ CRC-32C of the key's bytes
/// │ │ └ the schema's hash
/// │ └ logical.format: physical or text
/// └ key or value
/// ```
pub const SCHEMA_HEADER: &str = "ottla.schema";

/// The settings of the topic that has the schemas. Segments are small, because a writer stores its schemas again at
/// each start, and only closed segments are compacted.
#[doc(hidden)]
pub const SCHEMA_TOPIC_CONFIGS: [(&str, &str); 2] =
    [("cleanup.policy", "compact"), ("segment.bytes", "16777216")];

/// The name of the schemas of a view's keys and values.
#[doc(hidden)]
pub const VIEW_SCHEMA_NAME: &str = "ottla.view.Row";

/// What [`SCHEMA_HEADER`] says about a key or a value.
#[non_exhaustive]
pub struct SchemaEntry<'a> {
    /// Whether `logical.format` was `text`.
    pub is_text: bool,
    /// The key of the schema in Connect's schema topic.
    pub hash: &'a str,
    /// The CRC-32C of the key or value that the entry describes.
    pub checksum: u32,
}

impl<'a> SchemaEntry<'a> {
    /// The length of a header with both entries.
    const HEADER_LENGTH_MAX: usize = 59;

    /// Returns the entry for a schema and the checksum of some bytes.
    #[doc(hidden)]
    pub fn new(is_text: bool, hash: &'a str, checksum: u32) -> Self {
        Self { is_text, hash, checksum }
    }

    /// Appends the entry to a header.
    #[doc(hidden)]
    pub fn append_to(&self, header: &mut String, part: Part) {
        if header.is_empty() {
            // A full buffer becomes `Bytes` without another allocation.
            header.reserve_exact(Self::HEADER_LENGTH_MAX);
        } else {
            header.push(',');
        }

        header.push_str(Self::prefix(part));
        header.push_str(if self.is_text { "t:" } else { "p:" });
        header.push_str(self.hash);
        header.push(':');
        for index in (0..8).rev() {
            let digit = (self.checksum >> (4 * index)) & 0xf;
            header.push(char::from(b"0123456789abcdef"[digit as usize]));
        }
    }

    /// Returns how the entry for this part starts.
    pub fn prefix(part: Part) -> &'static str {
        match part {
            Part::Key => "k:",
            Part::Value => "v:",
        }
    }

    /// Returns `None` if the header has no valid entry for this part.
    pub fn find(header: &'a [u8], part: Part) -> Option<Self> {
        let mut entries = std::str::from_utf8(header).ok()?.split(',');
        let mut fields = entries.find_map(|entry| entry.strip_prefix(Self::prefix(part)))?.split(':');
        let is_text = match fields.next()? {
            "t" => true,
            "p" => false,
            _ => return None,
        };
        let hash = fields.next()?;
        let checksum = u32::from_str_radix(fields.next()?, 16).ok()?;
        Some(Self { is_text, hash, checksum })
    }
}

/// A database table whose change events are in a compacted topic, as Avro or as JSON with `logical.format=text`.
///
/// Connect's schema topic has the description under [`Self::record_key`], before the first record with these columns
/// is sent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TableDescription {
    /// Readers ignore a description unless this is [`Self::FORMAT`].
    pub format: u32,
    /// The name of the table's topic.
    pub topic: String,
    /// The id of the table's topic.
    pub topic_id: String,
    /// The name of the SQL schema that contains the table.
    pub schema: String,
    /// The table's name within its SQL schema.
    pub name: String,
    /// The columns of the table's primary key.
    pub key: Vec<String>,
    /// The schema of an event's `after`, as `JsonConverter` writes it.
    pub row: serde_json::Value,
    /// Whether the table's connector has yet to finish a snapshot, so that rows may be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_loading: bool,
}

impl TableDescription {
    /// The current format.
    pub const FORMAT: u32 = 1;
    /// How the key of a description's record begins. No schema's key begins so, because the hash of a schema has no
    /// colon.
    pub const KEY_PREFIX: &str = "table:";
    /// Precedes the topic's id in the key of a record that says that the table's connector was deleted. The value is
    /// that connector's name. A later description of the topic cancels the record.
    pub const END_KEY_PREFIX: &str = "uncaptured:";

    /// Returns the key of the description's record in Connect's schema topic.
    pub fn record_key(&self) -> String {
        format!("{}{}", Self::KEY_PREFIX, self.topic_id)
    }
}
