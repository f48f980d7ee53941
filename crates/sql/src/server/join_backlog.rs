//! Warns when a stream's backlog starts before the table that it is joined with. Inputs are merged by time, so those records
//! find the table empty.

use client::admin::OffsetSpec;
use client::{Admin, TopicPartition};

use super::topics;
use crate::catalog::Source;
use crate::engine::Persistent;
use crate::syntax::statement::Kind;

/// Returns the earliest timestamp among the first records of a source's partitions.
async fn first_timestamp(admin: &Admin, source: &Source) -> Option<i64> {
    let topic = topics::describe(admin, &source.topic).await.ok()??;
    let first = |index| (TopicPartition::new(topic.name.clone(), index), OffsetSpec::Timestamp(0));
    let partitions: Vec<_> = (0..topic.partitions.len() as i32).map(first).collect();
    let found = admin.list_offsets(&partitions).await.ok()?;
    found.into_values().flatten().map(|listed| listed.timestamp).filter(|time| *time >= 0).min()
}

/// Returns a note for a query that starts at the earliest offsets. The broker knows nothing of TIMESTAMP columns, for which the
/// planner has a note of its own.
pub(super) async fn note(admin: &Admin, query: &Persistent) -> Option<String> {
    let sources =
        |kind| query.planned.reads.iter().filter(move |one| one.kind == kind && one.timestamp.is_none());
    for table in sources(Kind::Table) {
        for stream in sources(Kind::Stream) {
            let times = first_timestamp(admin, stream).await.zip(first_timestamp(admin, table).await);
            if times.is_some_and(|(of_stream, of_table)| of_stream < of_table) {
                return Some(format!(
                    "{} has records that are older than the first row of {}, and these match no row. To join them, give the table \
                     a TIMESTAMP column with the time from which each row applies.",
                    stream.name, table.name
                ));
            }
        }
    }
    None
}
