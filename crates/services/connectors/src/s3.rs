//! S3-compatible object stores: a sink with Confluent's settings, a sink with Aiven's, and a source.

mod sink;
mod source;
mod template_sink;

pub(crate) use sink::PLUGIN as SINK;
pub(crate) use source::PLUGIN as SOURCE;
pub(crate) use template_sink::PLUGIN as TEMPLATE_SINK;
