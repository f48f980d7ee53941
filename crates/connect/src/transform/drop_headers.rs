//! `DropHeaders`: removes headers by name.

use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::error::Result;
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] =
    &[ConfigKey::new("headers", Type::List, Importance::High, "Names of the headers to remove.")
        .validator(Validator::NonEmpty)];

pub(super) fn make(config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(DropHeaders(config.list("headers").to_vec())))
}

struct DropHeaders(Vec<String>);

impl Transform for DropHeaders {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        record.headers.0.retain(|header| !self.0.contains(&header.key));
        Ok(Some(record))
    }
}
