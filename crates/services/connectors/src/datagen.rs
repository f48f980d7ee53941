//! The Datagen source: generates realistic sample records from a schema, at a configurable rate.
//!
//! Schemas are Avro with `arg.properties`, as in Confluent's Datagen connector. `datagen/samples.json` has
//! the built-in ones.
//!
//! Invariant: the same seed gives the same records, even across a restart.

mod source;
mod text_pattern;
mod value_generator;

pub(crate) use source::PLUGIN as SOURCE;
