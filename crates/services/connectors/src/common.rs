//! Code that the connectors of several systems share. It imports none of them.

pub(crate) mod address;
pub(crate) mod avro_file;
pub(crate) mod avro_reader;
pub(crate) mod body;
pub(crate) mod cdc;
pub(crate) mod client_options;
pub(crate) mod hex;
pub(crate) mod http;
pub(crate) mod input;
pub(crate) mod json;
pub(crate) mod keys;
pub(crate) mod moment;
pub(crate) mod object_sink;
pub(crate) mod parquet_file;
pub(crate) mod postgres;
pub(crate) mod random;
pub(crate) mod schemaless;
pub(crate) mod store;
pub(crate) mod tasks;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod tls;
