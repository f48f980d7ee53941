//! Tests records against a SQL condition.

use client::ConsumerRecord;
use formats::data::zone::Zone;
pub(super) use ksql_language::FieldPath;
use ksql_language::{Candidate, Predicate};

use crate::{Error, Result};

/// A parsed condition.
pub(super) struct Filter(Predicate);

impl Filter {
    pub(super) fn parse(text: &str, time_zone: Option<&str>) -> Result<Self> {
        let zone = Zone::parse(time_zone.unwrap_or("UTC")).map_err(Error::invalid)?;
        Predicate::parse_in_zone(text, zone).map(Self).map_err(|error| Error::invalid(error.explain(text)))
    }

    /// Returns whether the condition reads the key, and whether it reads the value.
    pub(super) fn uses(&self) -> (bool, bool) {
        self.0.uses()
    }

    /// Returns a field that the condition names and no tested record had.
    pub(super) fn unseen_field(&self) -> Option<String> {
        self.0.unseen_field()
    }

    /// Returns a hint about what was meant in place of [`Self::unseen_field`], or an empty string. The hint begins
    /// with a space, so that it can be appended to a message.
    pub(super) fn unseen_field_advice(&self) -> String {
        self.0.unseen_field_advice()
    }

    /// Tests a record. `key` and `value` are the record's key and value, decoded as text.
    pub(super) fn matches(
        &mut self,
        record: &ConsumerRecord,
        key: Option<&str>,
        value: Option<&str>,
    ) -> Result<bool, String> {
        Ok(self.0.matches(&DecodedRecord { record, key, value })?)
    }
}

/// A record with its key and value as text, in the form that a predicate tests.
struct DecodedRecord<'a> {
    record: &'a ConsumerRecord,
    key: Option<&'a str>,
    value: Option<&'a str>,
}

impl Candidate for DecodedRecord<'_> {
    fn key(&self) -> Option<&str> {
        self.key
    }

    fn value(&self) -> Option<&str> {
        self.value
    }

    fn header(&self, name: &str) -> Option<String> {
        let header = self.record.headers.iter().filter(|header| header.key == name).last()?;
        Some(super::decode::header_value(&header)?.1.into_owned())
    }

    fn position(&self) -> (i32, i64, i64) {
        (self.record.partition.0, self.record.offset.0, self.record.timestamp)
    }
}
