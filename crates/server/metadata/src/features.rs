//! Feature flags (KIP-584): their levels, and the defaults for a new cluster.
//!
//! A node advertises only the features that it implements ([`SUPPORTED`]). Any other feature stays at level 0, so that
//! no peer relies on it. Formatting knows all of Kafka 4.4's features ([`ALL`]), because release
//! versions are defined by them. A node refuses a cluster with any other level ([`check_level`]).

use std::collections::BTreeMap;

use protocol::messages::broker_registration_request;

use crate::image::{Image, KRAFT_VERSION, METADATA_VERSION, SupportedVersions};
use crate::record_versions::level;

/// The feature of KIP-966: eligible leader replicas.
pub const ELIGIBLE_LEADER_REPLICAS: &str = "eligible.leader.replicas.version";

/// The feature of KIP-890. Level 1 uses flexible transaction state records, and level 2 bumps the producer
/// epoch with every transaction.
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// The feature of KIP-848: consumer groups with server-side assignment.
pub const GROUP_VERSION: &str = "group.version";

/// The feature of KIP-932: share groups.
pub const SHARE_VERSION: &str = "share.version";

/// The feature of KIP-1071: streams groups.
pub const STREAMS_VERSION: &str = "streams.version";

/// A feature and a range of its levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// The feature's name.
    pub name: &'static str,
    /// The lowest level, inclusive.
    pub min: i16,
    /// The highest level, inclusive.
    pub max: i16,
}

/// The features that this node supports, sorted by name, for registration and ApiVersions.
pub const SUPPORTED: &[Feature] = &[
    Feature { name: ELIGIBLE_LEADER_REPLICAS, min: 0, max: 1 },
    Feature { name: GROUP_VERSION, min: 0, max: 1 },
    Feature { name: KRAFT_VERSION, min: 0, max: 1 },
    Feature { name: METADATA_VERSION, min: level::MINIMUM, max: level::LATEST },
    Feature { name: SHARE_VERSION, min: 0, max: 2 },
    Feature { name: STREAMS_VERSION, min: 0, max: 1 },
    Feature { name: TRANSACTION_VERSION, min: 0, max: 2 },
];

/// A feature of Kafka 4.4.0. Every feature also has level 0, which means disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureDefinition {
    /// The feature's name.
    pub name: &'static str,
    /// The feature's levels above 0, from 1 on without a gap.
    pub levels: &'static [Level],
}

/// A level of a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Level {
    /// The level.
    pub level: i16,
    /// The lowest `metadata.version` at which a new cluster gets this level, or a higher one, by default.
    pub since: i16,
    /// The level's dependencies, each a feature and a minimum level.
    pub needs: &'static [(&'static str, i16)],
}

/// Returns a level without dependencies.
const fn level(level: i16, since: i16) -> Level {
    Level { level, since, needs: &[] }
}

/// The features of Kafka 4.4.0 besides `metadata.version`, in Kafka's order.
pub const ALL: &[FeatureDefinition] = &[
    FeatureDefinition { name: KRAFT_VERSION, levels: &[level(1, 21)] },
    FeatureDefinition { name: TRANSACTION_VERSION, levels: &[level(1, 24), level(2, 24)] },
    FeatureDefinition { name: GROUP_VERSION, levels: &[level(1, 22)] },
    FeatureDefinition {
        name: ELIGIBLE_LEADER_REPLICAS,
        levels: &[Level {
            level: 1,
            since: level::ELIGIBLE_LEADER_REPLICAS_BY_DEFAULT,
            needs: &[(METADATA_VERSION, level::ELIGIBLE_LEADER_REPLICAS)],
        }],
    },
    FeatureDefinition { name: SHARE_VERSION, levels: &[level(1, 28), level(2, 31)] },
    FeatureDefinition { name: STREAMS_VERSION, levels: &[level(1, 29)] },
];

impl FeatureDefinition {
    /// Returns the feature with this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        ALL.iter().find(|feature| feature.name == name)
    }

    /// Returns whether `level` is defined. Level 0 always is.
    pub fn has(&self, level: i16) -> bool {
        level == 0 || self.levels.iter().any(|defined| defined.level == level)
    }

    /// Returns the dependencies of `level`.
    pub fn needs(&self, level: i16) -> &'static [(&'static str, i16)] {
        self.levels.iter().find(|defined| defined.level == level).map_or(&[], |defined| defined.needs)
    }

    /// Returns the default level for a new cluster at `metadata_version`.
    pub fn default_level(&self, metadata_version: i16) -> i16 {
        let begun = self.levels.iter().filter(|defined| defined.since <= metadata_version);
        begun.map(|defined| defined.level).max().unwrap_or(0)
    }
}

/// The levels of `metadata.version`: number and name. A release is named by a prefix of its last level's
/// name.
pub const METADATA_VERSIONS: &[(i16, &str)] = &[
    (7, "3.3-IV3"),
    (8, "3.4-IV0"),
    (9, "3.5-IV0"),
    (10, "3.5-IV1"),
    (11, "3.5-IV2"),
    (12, "3.6-IV0"),
    (13, "3.6-IV1"),
    (14, "3.6-IV2"),
    (15, "3.7-IV0"),
    (16, "3.7-IV1"),
    (17, "3.7-IV2"),
    (18, "3.7-IV3"),
    (19, "3.7-IV4"),
    (20, "3.8-IV0"),
    (21, "3.9-IV0"),
    (22, "4.0-IV0"),
    (23, "4.0-IV1"),
    (24, "4.0-IV2"),
    (25, "4.0-IV3"),
    (26, "4.1-IV0"),
    (27, "4.1-IV1"),
    (28, "4.2-IV0"),
    (29, "4.2-IV1"),
    (30, "4.3-IV0"),
    (31, "4.4-IV0"),
    (32, "4.4-IV1"),
    (33, "4.4-IV2"),
];

/// The unstable levels of Kafka 4.4.0. Their names are recognized, but no cluster is formatted with them.
pub const UNSTABLE_METADATA_VERSIONS: &[(i16, &str)] = &[(34, "4.5-IV0")];

/// Returns the features for a BrokerRegistration: [`SUPPORTED`], plus the cluster's [`unbuilt`] features. The unbuilt
/// features are claimed only up to their finalized level. Without that claim, a directory of Apache Kafka could not be
/// opened in place.
pub fn registered(unbuilt: &[Feature]) -> Vec<broker_registration_request::Feature> {
    let feature = |feature: &Feature| broker_registration_request::Feature {
        name: feature.name.to_owned(),
        min_supported_version: feature.min,
        max_supported_version: feature.max,
    };
    SUPPORTED.iter().chain(unbuilt).map(feature).collect()
}

/// Returns the features of [`ALL`] that the cluster has finalized and that are not in [`SUPPORTED`], with the
/// range from 0 to the finalized level. Their APIs are not advertised, and their stored data is left
/// unchanged.
pub fn unbuilt(image: &Image) -> Vec<Feature> {
    let is_supported = |name: &str| SUPPORTED.iter().any(|feature| feature.name == name);
    ALL.iter()
        .filter(|feature| !is_supported(feature.name))
        .filter_map(|feature| {
            let level = image.feature(feature.name);
            (level > 0 && feature.has(level)).then_some(Feature { name: feature.name, min: 0, max: level })
        })
        .collect()
}

/// The cluster has finalized a feature level that this version does not implement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster has {name} at level {level}, but this version of Ottla supports only levels {min} to {max}; use a newer \
     version, or mirror the cluster"
)]
pub struct UnsupportedLevel {
    name: String,
    level: i16,
    min: i16,
    max: i16,
}

/// Checks that this node can serve a cluster with a feature at `level`.
///
/// # Errors
/// The feature or the level is unknown.
pub fn check_level(name: &str, level: i16) -> Result<(), UnsupportedLevel> {
    let (min, max) = SUPPORTED
        .iter()
        .find(|feature| feature.name == name)
        .map_or((0, 0), |feature| (feature.min, feature.max));
    if !(min..=max).contains(&level) {
        return Err(UnsupportedLevel { name: name.to_owned(), level, min, max });
    }
    Ok(())
}

/// Returns [`SUPPORTED`] as a map.
pub fn supported() -> BTreeMap<String, SupportedVersions> {
    let range = |feature: &Feature| SupportedVersions { min: feature.min, max: feature.max };
    SUPPORTED.iter().map(|feature| (feature.name.to_owned(), range(feature))).collect()
}

/// Returns the name of a level of `metadata.version`.
pub fn metadata_version_name(level: i16) -> Option<&'static str> {
    METADATA_VERSIONS.iter().find(|(number, _)| *number == level).map(|(_, name)| *name)
}

/// Returns the level for a release (`4.3`, `4.3.0`) or a level name (`4.3-IV0`). Anything after a release's
/// minor version is ignored.
pub fn metadata_version_by_name(text: &str) -> Option<i16> {
    if let Some((level, _)) = METADATA_VERSIONS.iter().find(|(_, name)| *name == text) {
        return Some(*level);
    }
    let mut parts = text.split('.');
    let release = format!("{}.{}-", parts.next()?, parts.next()?);
    METADATA_VERSIONS.iter().rev().find(|(_, name)| name.starts_with(&release)).map(|(level, _)| *level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_version_maps_to_its_highest_level() {
        let check =
            |text: &str, expect: Option<i16>| assert_eq!(metadata_version_by_name(text), expect, "{text}");
        check("3.3", Some(7));
        check("3.7", Some(19));
        check("3.7.1", Some(19));
        check("4.0", Some(25));
        check("4.3.0", Some(30));
        check("4.0-IV1", Some(23));
        check("4.4", Some(33));
        check("4.5", None);
        check("3.2", None);
        check("4", None);
        check("4.3.x", Some(30));
        check("4.3.0.1", Some(30));
        check("4.5-IV0", None);
        check("4.3-IV", None);
        check("", None);
    }

    #[test]
    fn levels_are_consecutive() {
        let levels: Vec<_> = METADATA_VERSIONS.iter().map(|(level, _)| *level).collect();
        assert_eq!(levels, (level::MINIMUM..=level::LATEST).collect::<Vec<_>>());
        assert_eq!(metadata_version_name(level::LATEST), Some("4.4-IV2"));
        for feature in ALL {
            let levels: Vec<_> = feature.levels.iter().map(|defined| defined.level).collect();
            assert_eq!(levels, (1..=levels.len() as i16).collect::<Vec<_>>(), "{}", feature.name);
        }
    }
}
