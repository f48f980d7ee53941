//! Tells the reader of a table that retention has deleted records of its topic.

use super::topic_scan::Ranges;
use super::{Server, topics};
use crate::ksql::catalog::Source;
use crate::syntax::statement::Kind;

fn is_input_table(source: &Source) -> bool {
    source.kind == Kind::Table && !source.is_filled_by_query && source.windowing.is_none()
}

impl Server {
    /// Returns a notice if retention may have deleted rows of a table. `ranges` are the offsets of the table's topic.
    pub(crate) async fn notice_of_lost_rows(&self, source: &Source, ranges: &Ranges) -> Option<String> {
        if !is_input_table(source) || ranges.values().all(|range| range.start == 0) {
            return None;
        }
        let Source { name, topic, .. } = source;
        let policy = topics::config(&self.0.admin, topic, "cleanup.policy").await.ok()?;
        policy.contains("delete").then(|| {
            format!(
                "{name} may lack rows, because the oldest records of {topic} were deleted. The topic of a table needs cleanup.policy=compact."
            )
        })
    }

    /// Returns [`Self::notice_of_lost_rows`] for each of the sources that a statement declares or starts to read.
    pub(crate) async fn notes_of_lost_rows(&self, sources: &[std::sync::Arc<Source>]) -> Vec<String> {
        let mut notes = Vec::new();
        for source in sources.iter().filter(|source| is_input_table(source)) {
            if let Ok(ranges) = topics::ranges(&self.0.admin, &source.topic).await {
                notes.extend(self.notice_of_lost_rows(source, &ranges).await);
            }
        }
        notes
    }
}
