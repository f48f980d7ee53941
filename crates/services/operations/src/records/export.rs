//! Exports: a [line of JSON](cluster_access::record_line) for each record, to which an [`Export`] adds the topic's number of
//! `partitions`, and `key_schema` and `value_schema`.

use client::ConsumerRecord;
use cluster_access::record_line;

use super::Scan;
use super::frame::Frame;
use super::portable_schemas::Exporter;
use crate::{Result, Session};

/// Writes the records of a scan with all that another cluster needs to import them.
pub struct Export {
    schemas: Exporter,
    warning: Option<String>,
}

impl Export {
    /// Starts a file.
    pub fn new(session: &Session) -> Self {
        Self { schemas: Exporter::new(session), warning: None }
    }

    /// Returns a record's line, without a line break.
    ///
    /// # Errors
    /// The registry has become unavailable.
    pub fn line(&mut self, scan: &mut Scan, record: &ConsumerRecord) -> Result<String> {
        let mut line = record_line::fields(record);
        line["partitions"] = scan.partition_count.into();
        for is_key in [true, false].into_iter().filter(|is_key| Frame::of(record, *is_key).is_some()) {
            let Some(decoded) = scan.decoder().decode_start(record, is_key, 0) else { continue };
            decoded.schema.iter().try_for_each(|typed| self.schemas.add(&mut line, record, is_key, typed))?;
            self.warning = self.warning.take().or(decoded.error);
        }
        Ok(line.to_string())
    }

    /// Why the file lacks a schema.
    pub fn warning(&self) -> Option<String> {
        self.warning
            .as_ref()
            .map(|reason| format!("Some records were exported without their schema. {reason}"))
    }
}
