//! Decodes a snapshot file.

use base::time::WallTime;
use bytes::Bytes;

use super::Snapshot;
use crate::batch::{Content, LogBatches};
use crate::control_records::ControlRecord;
use crate::error::Error;
use crate::voters::VoterSet;

impl Snapshot {
    /// Decodes a complete snapshot file.
    ///
    /// # Errors
    /// A batch is corrupt, the header or footer is missing, or data follows the footer.
    pub fn read(bytes: Bytes) -> Result<Self, Error> {
        let mut snapshot = Self {
            last_contained_log_timestamp: WallTime(-1),
            kraft_version: 0,
            voters: None,
            records: Vec::new(),
        };

        let mut has_header = false;
        let mut has_footer = false;
        for batch in LogBatches::new(bytes) {
            if has_footer {
                return Err(Error::Snapshot("records follow the footer".to_owned()));
            }
            match batch?.content {
                Content::Control(records) => {
                    for (_, record) in records {
                        has_header |= matches!(record, ControlRecord::SnapshotHeader(_));
                        has_footer |= matches!(record, ControlRecord::SnapshotFooter(_));
                        snapshot.apply_control(record)?;
                    }
                }
                Content::Data(_) if !has_header => {
                    return Err(Error::Snapshot("it does not begin with a header".to_owned()));
                }
                Content::Data(records) => {
                    snapshot.records.extend(records.into_iter().map(|(_, value)| value))
                }
            }
        }

        if !has_header || !has_footer {
            let missing = if has_header { "footer" } else { "header" };
            return Err(Error::Snapshot(format!("it has no {missing}")));
        }
        Ok(snapshot)
    }

    fn apply_control(&mut self, record: ControlRecord) -> Result<(), Error> {
        match record {
            ControlRecord::SnapshotHeader(header) => {
                self.last_contained_log_timestamp = WallTime(header.last_contained_log_timestamp);
            }
            ControlRecord::KRaftVersion(version) => self.kraft_version = version.kraft_version,
            ControlRecord::Voters(voters) => self.voters = Some(VoterSet::from_record(&voters)?),
            ControlRecord::SnapshotFooter(_) | ControlRecord::LeaderChange(_) | ControlRecord::Other(_) => {}
        }
        Ok(())
    }
}
