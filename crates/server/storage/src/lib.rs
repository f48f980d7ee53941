//! Logs on disk in Kafka's own formats: segments, indexes, checkpoints, producer state and recovery.
//!
//! The code is synchronous and runs on a [`disk::Disk`]. One thread owns each [`log::Log`]; any thread may use the
//! log's [`read::LogReader`]. The crate reads no clock, uses no randomness and starts no threads, and only `disk::os`
//! calls the operating system. File contents are untrusted input: they may cause an error, but must not cause a panic.
//!
//! Read the modules in this order:
//!
//! 1. [`log`] is one partition's log and its invariants. `segment`, `index` and [`file_names`] are its files.
//! 2. [`append`], `roll`, [`flush`] and [`read`] are the path of a record from the producer to the consumer.
//! 3. [`producers`] and [`leader_epochs`] are the state that is derived from the batches.
//! 4. `truncate`, `retention` and [`compaction`] remove records, and [`remote`] moves them to object storage.
//! 5. [`log_dir`] opens and closes all logs of a directory, and `recover` rebuilds a log after a crash.
//! 6. [`journal`] lets many logs share one fsync, and [`disk`] is the file system with its test doubles.
//! 7. [`verify`], [`scrub`], [`repair`] and [`quarantine`] find and handle damaged data.

pub mod append;
pub mod ballast;
pub mod batch_cache;
pub mod checkpoint;
pub mod clean_shutdown;
pub mod compaction;
pub mod config;
pub mod disk;
pub mod error;
pub mod file_names;
pub mod flush;
pub mod future_replica;
pub mod incarnation;
pub mod inventory;
pub mod journal;
pub mod leader_epochs;
pub mod log;
pub mod log_dir;
pub mod log_start_job;
pub mod meta_properties;
pub mod partition_metadata;
pub mod producers;
pub mod quarantine;
pub mod read;
pub mod remote;
pub mod repair;
pub mod scrub;
pub mod verify;
pub mod write_back;

mod epoch_checkpoint;
mod index;
mod location;
mod log_start_file;
mod preallocation;
mod producer_snapshots;
mod recover;
mod retention;
mod roll;
mod scan;
mod segment;
mod truncate;
mod view;

pub use error::Error;
pub use view::Ends;

#[cfg(test)]
mod tests;
