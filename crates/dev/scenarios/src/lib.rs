//! Conformance scenarios: scripted requests for any broker, with Apache Kafka's recorded responses.
//!
//! ```text
//!  groups/**/*.txt ─► script ─► player ─► site: any broker, or a simulated node ─► outcomes ─┬─► recorded
//!                                                                                            └─► compared
//! ```
//! `README.md` describes the file format and how to record. The code contains no expected responses: they are
//! all in the files, recorded from Apache Kafka.

pub mod files;
pub mod message;
pub mod names;
pub mod notation;
pub mod play;
pub mod player;
pub mod records;
pub mod script;
pub mod site;
pub mod topics;
