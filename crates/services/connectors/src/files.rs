//! Local files: `FileSource` and `FileSink`, Apache Kafka's `FileStream` connectors, and the spooldir sources.

mod sink;
mod source;
pub(crate) mod spooldir;
mod stream_sink;
mod stream_source;

pub(crate) use sink::PLUGIN as SINK;
pub(crate) use source::PLUGIN as SOURCE;
pub(crate) use stream_sink::PLUGIN as STREAM_SINK;
pub(crate) use stream_source::PLUGIN as STREAM_SOURCE;
