//! A source of sample data: records that look real, by a schema that says how, as fast or as slow as one wants.
//!
//! The schemas are Avro's with `arg.properties`, as people have them for the generator of this name in Java; `generator/samples.json`
//! has the ready ones.
//!
//! Invariant: the same seed gives the same records, also over a restart.

mod pattern;
mod shape;
mod source;

pub(crate) use source::PLUGIN as SOURCE;
