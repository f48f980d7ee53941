//! `Filter`: drops every record. A predicate selects the records that it applies to.

use super::{Part, Transform};
use crate::config::{Config, ConfigKey};
use crate::error::Result;
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[];

pub(super) fn make(_config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(Filter))
}

struct Filter;

impl Transform for Filter {
    fn apply(&mut self, _record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        Ok(None)
    }
}
