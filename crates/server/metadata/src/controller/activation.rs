//! The records that a controller writes when it becomes active.
//!
//! If the previous controller left a metadata transaction open, it is aborted. An empty log gets the
//! bootstrap records, in one transaction if the `metadata.version` has them, so that a partial bootstrap
//! never takes effect (tested by `an_interrupted_bootstrap_is_aborted_and_repeated`). With ELR the bootstrap records
//! include a cluster-wide `min.insync.replicas` (KIP-966).

use protocol::metadata_record::MetadataRecord;
use protocol::records::abort_transaction_record::AbortTransactionRecord;
use protocol::records::begin_transaction_record::BeginTransactionRecord;
use protocol::records::config_record::ConfigRecord;
use protocol::records::end_transaction_record::EndTransactionRecord;

use super::partition_leader_election::MIN_INSYNC_REPLICAS;
use crate::features::ELIGIBLE_LEADER_REPLICAS;
use crate::image::{METADATA_VERSION, ResourceType};
use crate::record_versions::level;
use crate::state::State;

/// Returns the activation records. `state` is the state at the log end offset. `min_insync_replicas` is the value for
/// the cluster-wide config.
pub(crate) fn records(
    state: &State,
    bootstrap: &[MetadataRecord],
    min_insync_replicas: i32,
) -> Vec<MetadataRecord> {
    let has_open_transaction = state.open_transaction().is_some();
    let mut records = Vec::new();
    if has_open_transaction {
        records.push(MetadataRecord::AbortTransaction(AbortTransactionRecord {
            reason: Some("Controller failover".to_owned()),
            ..Default::default()
        }));
    }

    // The bootstrap records set `metadata.version`, so level 0 means that no bootstrap has taken effect. The published
    // image leaves out the open transaction, which may be an interrupted bootstrap.
    let is_empty = state.published().feature(METADATA_VERSION) == 0;
    if is_empty {
        let transactional = bootstrap_level(bootstrap, METADATA_VERSION) >= level::METADATA_TRANSACTIONS;
        if transactional {
            let name = Some("Bootstrap records".to_owned());
            records.push(MetadataRecord::BeginTransaction(BeginTransactionRecord {
                name,
                ..Default::default()
            }));
        }

        records.extend_from_slice(bootstrap);
        if bootstrap_level(bootstrap, ELIGIBLE_LEADER_REPLICAS) > 0 {
            // A broker resource with an empty name is the cluster-wide default.
            records.push(MetadataRecord::Config(ConfigRecord {
                resource_type: ResourceType::Broker.number(),
                name: MIN_INSYNC_REPLICAS.to_owned(),
                value: Some(min_insync_replicas.to_string()),
                ..Default::default()
            }));
        }

        if transactional {
            records.push(MetadataRecord::EndTransaction(EndTransactionRecord::default()));
        }
    }
    records
}

/// Returns the level at which the bootstrap records finalize `feature`, or 0.
pub(crate) fn bootstrap_level(bootstrap: &[MetadataRecord], feature: &str) -> i16 {
    let level = |record: &MetadataRecord| match record {
        MetadataRecord::FeatureLevel(record) if record.name == feature => Some(record.feature_level),
        _ => None,
    };
    bootstrap.iter().filter_map(level).next_back().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use base::ids::{LeaderEpoch, Offset};
    use machine::{ReplicatedState, Stamp};

    use super::*;
    use crate::image::{Image, feature_level};

    /// Checks the types of the activation records for a log that holds `found`.
    fn check(found: &[MetadataRecord], metadata_version: i16, expect: &[&str]) {
        check_bootstrap(found, &[feature_level(METADATA_VERSION, metadata_version)], expect);
    }

    fn check_bootstrap(found: &[MetadataRecord], bootstrap: &[MetadataRecord], expect: &[&str]) {
        let mut state = State::new(Image::empty("cluster"));
        let mut offset = Offset::NONE;
        let mut replay = |state: &mut State, record: &MetadataRecord| {
            offset = offset.next();
            state.replay(Stamp::new(offset, LeaderEpoch(1)), record).expect("records that fit");
        };
        found.iter().for_each(|record| replay(&mut state, record));
        let written = records(&state, bootstrap, 2);
        let names: Vec<_> =
            written.iter().map(|record| record.schema().name.trim_end_matches("Record")).collect();
        assert_eq!(names, expect);
        written.iter().for_each(|record| replay(&mut state, record));
        assert_eq!(state.open_transaction(), None);
        assert!(state.image().feature(METADATA_VERSION) > 0);
    }

    #[test]
    fn an_interrupted_bootstrap_is_aborted_and_repeated() {
        let begin = || MetadataRecord::BeginTransaction(BeginTransactionRecord::default());
        let end = || MetadataRecord::EndTransaction(EndTransactionRecord::default());
        let feature = || feature_level(METADATA_VERSION, 30);
        let bootstrap = ["BeginTransaction", "FeatureLevel", "EndTransaction"];
        check(&[], 30, &bootstrap);
        check(&[], 7, &["FeatureLevel"]);
        check(&[begin(), feature(), end()], 30, &[]);
        let anew = [&["AbortTransaction"][..], &bootstrap].concat();
        check(&[begin()], 30, &anew);
        check(&[begin(), feature()], 30, &anew);
        check(&[feature(), begin(), feature_level("group.version", 1)], 30, &["AbortTransaction"]);
        let with_elr = [feature(), feature_level(ELIGIBLE_LEADER_REPLICAS, 1)];
        let expect = ["BeginTransaction", "FeatureLevel", "FeatureLevel", "Config", "EndTransaction"];
        check_bootstrap(&[], &with_elr, &expect);
    }
}
