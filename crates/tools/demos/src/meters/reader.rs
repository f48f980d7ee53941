//! A member of the group that reads the meters.
//!
//! ```text
//! partition: ├── replayed to rebuild the loads, without alerts ──┤ committed offset ├── alerts ──►
//! ```

use std::collections::HashMap;

use client::ConsumerRecord;
use client::error::Result;

use super::super::member::{Report, Work};
use super::watch::{Reading, Watch};

/// The assigned partitions, each with the committed offset below which alerts were already reported.
pub(super) struct Reader {
    limit_watts: u32,
    partitions: HashMap<i32, (i64, Watch)>,
}

impl Reader {
    pub(super) fn new(limit_watts: u32) -> Self {
        Self { limit_watts, partitions: HashMap::new() }
    }
}

impl Work for Reader {
    fn begin(&mut self, partition: i32, committed: i64) -> Result<i64> {
        self.partitions.insert(partition, (committed, Watch::new(self.limit_watts)));
        Ok(0)
    }

    fn end(&mut self, partition: i32) {
        self.partitions.remove(&partition);
    }

    fn take(&mut self, records: &[ConsumerRecord], report: &mut Report) -> Result<()> {
        for record in records {
            let Some((committed, watch)) = self.partitions.get_mut(&record.partition.0) else { continue };
            let house = record.key.as_deref().and_then(|key| std::str::from_utf8(key).ok()?.parse().ok());
            let reading = record.value.as_deref().and_then(Reading::from_json);
            let (Some(house), Some(reading)) = (house, reading) else {
                report.line(format_args!("unreadable {}", record.offset));
                continue;
            };

            let disorder = watch.disorder();
            let alert = watch.take(house, reading);
            if watch.disorder() > disorder {
                report.line(format_args!("disorder {}", record.offset));
            }

            if record.offset.0 < *committed {
                continue;
            }
            report.done(reading.sent_us);
            if let Some(alert) = alert {
                let (round, meter, watts) = (alert.round, alert.meter, alert.watts);
                report.line(format_args!("alert {house} {round} {meter} {watts}"));
            }
        }
        Ok(())
    }
}
