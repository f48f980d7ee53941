//! Finds the record that the database rejects by bisecting its batch, reports it, and writes the others.

use connect::{ErrorKind, Result, SinkRecord};

use super::JdbcSinkTask;
use crate::common::boxed_future::BoxFuture;

impl JdbcSinkTask {
    /// Writes records in one transaction. After a data error, writes the two halves in order, and halves again down to
    /// the record at fault.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    pub(super) fn write<'a>(&'a mut self, records: &'a [SinkRecord]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut parts = vec![records];
            while let Some(part) = parts.pop() {
                match (self.attempt(part).await, part) {
                    (Ok(()), _) => {}
                    (Err(error), _) if error.kind() != ErrorKind::Data => return Err(error),
                    (Err(error), [record]) => {
                        let error = error.within(format!("{}@{}", record.origin, record.offset));
                        self.context.report(record, error.depending_on_destination()).await?;
                    }
                    (Err(_), _) => {
                        let (first, second) = part.split_at(part.len() / 2);
                        parts.extend([second, first]);
                        continue;
                    }
                }

                for last in part.chunk_by(|a, b| a.origin == b.origin).filter_map(<[_]>::last) {
                    self.context.written(last);
                }
            }
            Ok(())
        })
    }
}
