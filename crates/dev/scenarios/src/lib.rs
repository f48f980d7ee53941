//! Scripted requests to any broker, and what Apache Kafka answered to them.
//!
//! ```text
//!  groups/**/*.txt ─► script ─► player ─► site: any broker, or a simulated node ─► outcomes ─┬─► recorded
//!                                                                                            └─► compared
//! ```
//! What the files hold and how they are made anew stands in `README.md`. Nothing here knows what an answer should be:
//! that is in the files, and comes from Apache Kafka.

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
