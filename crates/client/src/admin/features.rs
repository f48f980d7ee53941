//! Supported and finalized feature levels (KIP-584).

use std::collections::BTreeMap;

use base::ids::NodeId;
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};

use super::Admin;
use crate::error::{Error, Result};

/// The result of [`Admin::describe_features`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureDescription {
    /// The lowest and the highest level that the node supports, by feature.
    pub supported: BTreeMap<String, (i16, i16)>,
    /// The cluster's finalized level, by feature.
    pub finalized: BTreeMap<String, i16>,
    /// The finalized features epoch, which is an offset in the metadata log.
    pub epoch: i64,
}

/// The direction of a feature level update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum UpgradeType {
    /// Raises the level.
    Upgrade = 1,
    /// Lowers the level only if no metadata is lost.
    SafeDowngrade = 2,
    /// Lowers the level even if metadata is lost.
    UnsafeDowngrade = 3,
}

impl Admin {
    /// Returns the features that `node` reports, or that any node reports if `None`.
    ///
    /// # Errors
    /// If the node cannot be reached.
    pub async fn describe_features(&self, node: Option<NodeId>) -> Result<FeatureDescription> {
        let request = ApiVersionsRequest {
            client_software_name: "ottla".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };

        let response = self.cluster.retry("describing features", || async {
            let response = match node {
                Some(node) => self.cluster.call(node, &request).await?,
                None => self.cluster.call_any(&request).await?,
            };
            Error::check(response.error_code, None)?;
            Ok(response)
        });
        let response = response.await?;

        let supported = response.supported_features.into_iter();
        let finalized = response.finalized_features.into_iter();
        Ok(FeatureDescription {
            supported: supported
                .map(|feature| (feature.name, (feature.min_version, feature.max_version)))
                .collect(),
            finalized: finalized.map(|feature| (feature.name, feature.max_version_level)).collect(),
            epoch: response.finalized_features_epoch,
        })
    }

    /// Updates finalized feature levels atomically, in a single attempt. With `validate_only` the update is checked
    /// but not applied.
    ///
    /// # Errors
    /// If a node does not support a level, or a safe downgrade would lose metadata.
    pub async fn update_features(
        &self,
        levels: &BTreeMap<String, i16>,
        upgrade_type: UpgradeType,
        validate_only: bool,
    ) -> Result<()> {
        let update = |(feature, level): (&String, &i16)| FeatureUpdateKey {
            feature: feature.clone(),
            max_version_level: *level,
            upgrade_type: upgrade_type as i8,
            ..FeatureUpdateKey::default()
        };
        let request = UpdateFeaturesRequest {
            feature_updates: levels.iter().map(update).collect(),
            validate_only,
            ..UpdateFeaturesRequest::default()
        };

        let response = self.cluster.call_any(&request).await?;
        Error::check(response.error_code, response.error_message)
    }
}
