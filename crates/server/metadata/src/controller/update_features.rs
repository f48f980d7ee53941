//! UpdateFeatures (57): upgrades feature levels, or downgrades them if no metadata is lost (KIP-584,
//! KIP-778).
//!
//! Invariant: UpdateFeatures finalizes a level only if it is supported by this controller, and by every
//! broker and controller that is registered at that time, fenced brokers included. A voter that has not sent
//! ControllerRegistration is not checked here. An upgrade of `kraft.version` is only validated here:
//! `node::voter_changes` has Raft write it, before the request's other levels. Only the case of a broker is
//! tested, by `a_feature_level_is_finalized_only_if_every_broker_supports_it`.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use base::refusal::{Refusal, code_and_message};
use protocol::messages::update_features_request::UpdateFeaturesRequest;
use protocol::messages::update_features_response::{UpdatableFeatureResult, UpdateFeaturesResponse};
use protocol::metadata_record::MetadataRecord;
use protocol::records::config_record::ConfigRecord;

use super::partition_leader_election::{Defaults, MIN_INSYNC_REPLICAS};
use crate::features::{ELIGIBLE_LEADER_REPLICAS, FeatureDefinition, metadata_version_name};
use crate::image::{
    Image, KRAFT_VERSION, METADATA_VERSION, Resource, ResourceType, SupportedVersions, feature_level,
};
use crate::record_versions::level;

/// The values of `upgrade_type`.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// The context for handling UpdateFeatures.
pub(crate) struct UpdateFeatures<'a> {
    pub(crate) image: &'a Image,
    pub(crate) local: NodeId,
    pub(crate) supported: &'a BTreeMap<String, SupportedVersions>,
    pub(crate) defaults: Defaults,
}

impl UpdateFeatures<'_> {
    /// Returns the records and the response. Either all levels change, or none.
    pub(crate) fn decide(
        &self,
        request: &UpdateFeaturesRequest,
        api_version: i16,
    ) -> (Vec<MetadataRecord>, UpdateFeaturesResponse) {
        // Dependencies between features are checked against the levels that the whole request would produce.
        let mut levels: BTreeMap<Arc<str>, i16> = self.image.finalized_features().into_iter().collect();
        for update in &request.feature_updates {
            levels.insert(update.feature.as_str().into(), update.max_version_level);
        }

        let mut records = Vec::new();
        let mut outcome = Ok(());
        for update in &request.feature_updates {
            // Version 0 has only the flag `allow_downgrade`. Later versions name the upgrade type.
            let kind = match (api_version, update.allow_downgrade) {
                (0, true) => SAFE_DOWNGRADE,
                (0, false) => UPGRADE,
                _ => update.upgrade_type,
            };
            match self.update(&update.feature, update.max_version_level, kind, &levels) {
                Ok(more) => records.extend(more),
                Err(refusal) => {
                    outcome = Err(refusal);
                    break;
                }
            }
        }
        if outcome.is_err() || request.validate_only {
            records.clear();
        }

        let for_all_features = |refusal: Refusal| {
            let reason = refusal.message.unwrap_or_default();
            let message = format!(
                "The update failed for all features since the following feature had an error: {reason}"
            );
            Refusal::new(refusal.code, message)
        };
        let (error_code, error_message) = code_and_message(outcome.map_err(for_all_features));

        // Up to version 1 the response also has a result per feature. Those results are set only on success.
        let results = request.feature_updates.iter().filter(|_| error_code == ErrorCode::NONE);
        let results = results.map(|update| UpdatableFeatureResult {
            feature: update.feature.clone(),
            error_message: Some("NONE".to_owned()),
            ..Default::default()
        });
        let results = results.collect();
        (records, UpdateFeaturesResponse { error_code, error_message, results, ..Default::default() })
    }

    /// Validates the change of one feature to the level `to`, and returns its records. `kind` is the upgrade type.
    /// `levels` holds the levels of all features after the whole request.
    fn update(
        &self,
        feature: &str,
        to: i16,
        kind: i8,
        levels: &BTreeMap<Arc<str>, i16>,
    ) -> Result<Vec<MetadataRecord>, Refusal> {
        let refuse = |reason: String| {
            let message = format!("Invalid update version {to} for feature {feature}. {reason}");
            Err(Refusal::new(ErrorCode::INVALID_UPDATE_VERSION, message))
        };
        if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&kind) {
            return refuse("The controller does not support the given upgrade type.".to_owned());
        }
        if to < 0 {
            return refuse("A feature version cannot be less than 0.".to_owned());
        }
        if let Some(reason) = self.unsupported(feature, to) {
            return refuse(reason);
        }

        let from = self.image.feature(feature);
        if to < from && kind == UPGRADE {
            return refuse(
                "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe \
                 downgrade."
                    .to_owned(),
            );
        }
        if to > from && kind != UPGRADE {
            return refuse("Can't downgrade to a newer version.".to_owned());
        }

        if feature == METADATA_VERSION {
            return check_metadata_version(from, to, kind).map(|()| vec![feature_level(feature, to)]);
        }
        if feature == KRAFT_VERSION && to < from {
            return refuse("Can't downgrade the version of this feature.".to_owned());
        }

        // Raft writes `kraft.version` as a control record, so there is no metadata record for it.
        if feature == KRAFT_VERSION {
            return Ok(Vec::new());
        }

        let needs = FeatureDefinition::find(feature).map_or(&[][..], |known| known.needs(to));
        if let Some((other, least)) = needs.iter().find(|(other, least)| levels.get(*other) < Some(least)) {
            let message =
                format!("{feature} could not be set to {to} because it depends on {other} level {least}");
            return refuse(message);
        }

        let mut records = vec![feature_level(feature, to)];
        if feature == ELIGIBLE_LEADER_REPLICAS && from == 0 && to > 0 {
            records.extend(self.pin_min_insync_replicas());
        }
        Ok(records)
    }

    /// Returns the records that enabling ELR needs: a cluster-wide `min.insync.replicas`, and no per-broker
    /// override.
    fn pin_min_insync_replicas(&self) -> Vec<MetadataRecord> {
        let config = |name: String, value: Option<String>| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: ResourceType::Broker.number(),
                name: MIN_INSYNC_REPLICAS.to_owned(),
                resource_name: name,
                value,
                ..Default::default()
            })
        };

        let overriding_brokers = self.image.brokers().map(|broker| broker.id.to_string());
        let overriding_brokers = overriding_brokers.filter(|name| {
            self.image.config(&Resource::broker(name.as_str())).contains_key(MIN_INSYNC_REPLICAS)
        });
        let mut records: Vec<_> = overriding_brokers.map(|name| config(name, None)).collect();
        if !self.image.config(&Resource::broker("")).contains_key(MIN_INSYNC_REPLICAS) {
            records.push(config(String::new(), Some(self.defaults.min_insync_replicas.to_string())));
        }
        records
    }

    /// Returns a message that names the first node that does not support the level, if any.
    fn unsupported(&self, feature: &str, to: i16) -> Option<String> {
        // A node that does not list one of Kafka's features supports it at level 0.
        let is_known = self.supported.contains_key(feature) || FeatureDefinition::find(feature).is_some();
        let reason = |node: String, range: Option<SupportedVersions>| match range {
            None if to == 0 && is_known => None,
            None => Some(format!("{node} does not support this feature.")),
            Some(range) if range.contains(to) => None,
            Some(range) if range.min == range.max => {
                Some(format!("{node} only supports versions {}", range.min))
            }
            Some(range) => Some(format!("{node} only supports versions {}-{}", range.min, range.max)),
        };

        let local = reason(format!("Local controller {}", self.local), self.supported.get(feature).copied());
        let controllers = self.image.controllers().filter(|controller| controller.id != self.local);
        let controllers = controllers.filter_map(|controller| {
            let range = controller.features.get(feature).copied();
            reason(format!("Controller {}", controller.id), range)
        });
        let brokers = self.image.brokers().filter_map(|broker| {
            reason(format!("Broker {}", broker.id), broker.features.get(feature).copied())
        });
        local.into_iter().chain(controllers).chain(brokers).next()
    }
}

/// Validates a change of `metadata.version`. A downgrade is safe only if no record format changed in between.
fn check_metadata_version(from: i16, to: i16, kind: i8) -> Result<(), Refusal> {
    let refuse = |reason: String| {
        let message = format!("Invalid metadata.version {to}. {reason}");
        Err(Refusal::new(ErrorCode::INVALID_UPDATE_VERSION, message))
    };
    if metadata_version_name(to).is_none() {
        return refuse("Unknown metadata.version.".to_owned());
    }
    if to >= from || !level::changes_records(to, from) {
        return Ok(());
    }
    if kind == UNSAFE_DOWNGRADE {
        return refuse("Unsafe metadata downgrade is not supported in this version.".to_owned());
    }
    refuse(
        "Refusing to perform the requested downgrade because it might delete metadata information."
            .to_owned(),
    )
}
