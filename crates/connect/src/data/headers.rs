//! Record headers, which are ordered and whose keys may repeat.

use super::{SchemaAndValue, Value};

/// One header.
#[derive(Clone, Debug, PartialEq)]
pub struct Header {
    /// The header's key.
    pub key: String,
    /// The header's value.
    pub value: SchemaAndValue,
}

/// All headers of a record.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Headers(pub Vec<Header>);

impl Headers {
    /// Appends a header.
    pub fn add(&mut self, key: impl Into<String>, value: SchemaAndValue) {
        self.0.push(Header { key: key.into(), value });
    }

    /// Returns the value of the last header with this key.
    pub fn last(&self, key: &str) -> Option<&Value> {
        self.0.iter().rev().find(|header| header.key == key).map(|header| &header.value.value)
    }

    /// Removes all headers with this key.
    pub fn remove(&mut self, key: &str) {
        self.0.retain(|header| header.key != key);
    }

    /// Iterates over the headers in order.
    pub fn iter(&self) -> std::slice::Iter<'_, Header> {
        self.0.iter()
    }

    /// Returns whether there are no headers.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<'a> IntoIterator for &'a Headers {
    type Item = &'a Header;
    type IntoIter = std::slice::Iter<'a, Header>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}
