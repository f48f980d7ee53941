//! Scrapes Prometheus endpoints, and writes a record for each sample.
//!
//! As in Prometheus, each scrape also yields the sample `up`: 1 if it succeeded, and 0 if not.

mod source;

pub(crate) use source::PLUGIN as SOURCE;
