//! Warns when a stream's backlog is older than rows of the table that it is joined with. Inputs are merged by time, so those
//! records do not find these rows.

use client::admin::OffsetSpec;
use client::{Admin, TopicPartition};

use crate::ksql::catalog::Source;
use crate::ksql::engine::Persistent;
use crate::server::topics;
use crate::syntax::statement::Kind;

/// Returns the timestamp of one record in each partition of a source that has any.
async fn timestamps(admin: &Admin, source: &Source, record: OffsetSpec) -> Vec<i64> {
    let Ok(Some(topic)) = topics::describe(admin, &source.topic).await else { return Vec::new() };
    let request = |index| (TopicPartition::new(topic.name.clone(), index), record);
    let partitions: Vec<_> = (0..topic.partitions.len() as i32).map(request).collect();
    let found = admin.list_offsets(&partitions).await.unwrap_or_default();
    found.into_values().flatten().map(|listed| listed.timestamp).filter(|time| *time >= 0).collect()
}

/// Returns a note for a query that starts at the earliest offsets. The broker knows nothing of TIMESTAMP columns, for which the
/// planner has a note of its own.
pub(crate) async fn note(admin: &Admin, query: &Persistent) -> Option<String> {
    let sources = |kind| {
        query.planned.reads.iter().filter(move |source| source.kind == kind && source.timestamp.is_none())
    };
    for table in sources(Kind::Table) {
        for stream in sources(Kind::Stream) {
            let oldest_record = timestamps(admin, stream, OffsetSpec::Timestamp(0)).await.into_iter().min();
            let newest_row = timestamps(admin, table, OffsetSpec::MaxTimestamp).await.into_iter().max();
            if oldest_record.zip(newest_row).is_some_and(|(record, row)| record < row) {
                return Some(format!(
                    "{} has records that are older than rows of {}, and do not match those rows. To join them, give the table \
                     a TIMESTAMP column with the time from which each row applies.",
                    stream.name, table.name
                ));
            }
        }
    }
    None
}
