//! A transform of a plugin. The transform has a process of its own, and each record is one call.

use super::blocking::Blocking;
use super::record_encoding::{Reader, Writer};
use crate::config::Config;
use crate::error::Result;
use crate::record::ConnectRecord;
use crate::transform::Transform;

struct ExternalTransform(Blocking, Reader);

pub(crate) fn start(config: &Config) -> Result<Box<dyn Transform>> {
    let mut settings = config.originals().clone();
    let class = settings.remove("type").unwrap_or_default();
    settings.retain(|name, _| !["predicate", "negate", "plugin.version"].contains(&&**name));
    let command = super::command_of(|loaded| &loaded.transforms, &class)?;
    Ok(Box::new(ExternalTransform(
        Blocking::start(command, "start_transform", &class, &settings)?,
        Reader::default(),
    )))
}

impl Transform for ExternalTransform {
    fn apply(&mut self, record: ConnectRecord, offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let mut writer = Writer::default();
        writer.write(&record, &record.topic, record.partition, offset)?;
        let read = |result: &str| Ok(self.1.records(serde_json::from_str(result)?));
        Ok(self
            .0
            .call("transform", writer.finish("transform")?, read)?
            .pop()
            .map(|transformed| transformed.record))
    }
}
