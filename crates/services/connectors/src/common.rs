//! Code that the connectors of several systems share. This module imports no connector.

pub(crate) mod arrays;
pub(crate) mod avro_file;
pub(crate) mod avro_reader;
pub(crate) mod aws;
pub(crate) mod boxed_future;
pub(crate) mod cdc;
pub(crate) mod client_options;
pub(crate) mod column_types;
pub(crate) mod config_keys;
pub(crate) mod file_decoding;
pub(crate) mod http;
pub(crate) mod jdbc_url;
pub(crate) mod json;
pub(crate) mod object_destination;
pub(crate) mod object_formats;
pub(crate) mod object_sink;
pub(crate) mod object_sink_task;
pub(crate) mod object_storage;
pub(crate) mod parquet_file;
pub(crate) mod postgres;
pub(crate) mod record_metadata;
pub(crate) mod schema_inference;
pub(crate) mod sql_datetime;
pub(crate) mod task_distribution;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod tls;
