//! A key or value converter of a plugin. The converter has a process of its own, and each conversion is one call.
//!
//! A call and its result each have one record with the topic, the value and the headers. Serialized data has the schema `bytes`.

use std::sync::LazyLock;

use base::sync::Mutex;
use bytes::Bytes;
use client::{RecordHeader, RecordHeaders};

use super::blocking::Blocking;
use super::record_encoding::{Reader, Writer};
use crate::config::Config;
use crate::converter::{CLASS, Converter};
use crate::data::{Schema, SchemaAndValue, SchemaRef, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

struct ExternalConverter(Mutex<(Blocking, Reader)>);

pub(crate) fn start(config: &Config) -> Result<Box<dyn Converter>> {
    let mut settings = config.originals().clone();
    let class = settings.remove(CLASS).unwrap_or_default();
    let process = Blocking::start(
        super::command_of(|loaded| &loaded.converters, &class)?,
        "start_converter",
        &class,
        &settings,
    )?;
    Ok(Box::new(ExternalConverter(Mutex::new((process, Reader::default())))))
}

fn wrap(bytes: Option<Bytes>) -> SchemaAndValue {
    static BYTES: LazyLock<SchemaRef> = LazyLock::new(|| Schema::bytes().optional().into());
    SchemaAndValue::new(BYTES.clone(), bytes.map_or(Value::Null, Value::Bytes))
}

fn unwrap(data: SchemaAndValue) -> Result<Option<Bytes>> {
    match data.value {
        Value::Null => Ok(None),
        Value::Bytes(bytes) => Ok(Some(bytes)),
        other => Err(Error::fatal(format!("the converter returned a {} instead of bytes", other.kind()))),
    }
}

impl ExternalConverter {
    fn convert(
        &self,
        call: &'static str,
        topic: &str,
        value: SchemaAndValue,
        headers: impl Iterator<Item = RecordHeader>,
    ) -> Result<ConnectRecord> {
        let mut record = ConnectRecord::new(topic, value);
        for header in headers {
            record.headers.add(String::from_utf8_lossy(&header.key), wrap(header.value));
        }
        let mut writer = Writer::default();
        writer.write(&record, topic, None, None)?;

        let (process, reader) = &mut *self.0.lock();
        let mut records = process
            .call(call, writer.finish(call)?, |result| Ok(reader.records(serde_json::from_str(result)?)))?;
        Ok(records.pop().ok_or_else(|| Error::fatal("the converter returned no record"))?.record)
    }
}

impl Converter for ExternalConverter {
    fn write(&self, topic: &str, data: &SchemaAndValue) -> Result<Option<Bytes>> {
        self.write_with_headers(topic, data, &mut Vec::new())
    }

    fn read(&self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        self.read_with_headers(topic, bytes, &RecordHeaders::default())
    }

    fn write_with_headers(
        &self,
        topic: &str,
        data: &SchemaAndValue,
        headers: &mut Vec<RecordHeader>,
    ) -> Result<Option<Bytes>> {
        let record = self.convert("serialize", topic, data.clone(), headers.iter().cloned())?;
        let changed = record
            .headers
            .0
            .into_iter()
            .map(|header| Ok(RecordHeader { key: header.key.into(), value: unwrap(header.value)? }));
        *headers = changed.collect::<Result<_>>()?;
        unwrap(record.value)
    }

    fn read_with_headers(
        &self,
        topic: &str,
        bytes: Option<&Bytes>,
        headers: &RecordHeaders,
    ) -> Result<SchemaAndValue> {
        Ok(self.convert("deserialize", topic, wrap(bytes.cloned()), headers.iter())?.value)
    }
}
