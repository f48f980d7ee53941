//! The tools from the outside: what they print for files of Apache Kafka, and without a cluster.

mod aliases;
mod arguments;
mod console;
mod dump_log;
mod storage;
