//! Tiered storage (KIP-405): object formats, which remote segments belong to a log, reads and retention. The
//! store is reached only through the trait [`RemoteStore`].
//!
//! ```text
//!  log start            local log start      uploaded end     last stable       log end
//!     |───── remote only ─────|──── both tiers ────|───────── local only ───────────|
//! ```
//! Invariants:
//! - A segment is uploaded only if it is not the active one and lies entirely below the last stable offset.
//!   `pending_uploads` selects such segments, and the upload does not check that offset again.
//!   `an_abort_is_found_in_a_later_segment_of_either_tier` checks that an open transaction holds them back.
//! - Local retention (`local.retention.*`) deletes a segment only if its records from the log start offset on
//!   are in remote segments of this log's leader epoch lineage.
//!   `records_and_timestamps_are_found_in_both_tiers` checks that retention waits for the upload;
//!   `records_that_an_unclean_election_removed_are_not_read` checks the lineage only for reads.
//!
//! Total retention (`retention.*`) and DeleteRecords do not wait for uploads. They advance the log start
//! offset, and segments below it are deleted even if they were never uploaded. A truncation does not wait for
//! uploads either.

mod indexes;
mod lineage;
mod manifest;
mod owner;
mod read;
mod rebuild;
mod retention;
mod segment;
mod small_object;
mod store;
#[cfg(test)]
mod tests;
mod tier_report;
mod tiered_log;
mod topic_folder;
mod upload;

pub use indexes::SegmentIndexes;
pub use lineage::{History, RemoteLog, Span};
pub use manifest::Manifest;
pub use owner::{BACKUP_FOLDER, Heartbeat, Owner, OwnerCache};
pub use read::{Miss, RemoteRead, RemoteReader, Source};
pub use rebuild::{OpenTransactions, Rebuilt};
pub use segment::{ObjectKind, ObjectName, RemotePartition, RemoteSegment};
pub use store::{Call, RemoteStore, StoreError, StoredObject, Upload};
pub use tier_report::TierReport;
pub use tiered_log::{LocalSegment, RemoteStart, Tiering};
pub use topic_folder::TopicFolder;
pub use upload::SegmentUpload;
