//! API version negotiation.

use std::collections::HashMap;

use protocol::api::ApiKey;

use crate::error::{Error, Result};

/// A range of versions, both ends inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    /// The lowest version.
    pub min: i16,
    /// The highest version.
    pub max: i16,
}

/// One broker's ApiVersions response.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerVersions {
    apis: HashMap<i16, VersionRange>,
    /// The cluster's finalized feature levels.
    finalized: HashMap<String, i16>,
}

impl ServerVersions {
    pub(crate) fn new(
        ranges: impl IntoIterator<Item = (i16, VersionRange)>,
        finalized: impl IntoIterator<Item = (String, i16)>,
    ) -> Self {
        Self { apis: ranges.into_iter().collect(), finalized: finalized.into_iter().collect() }
    }

    /// Returns a feature's finalized level, or 0 if it is not finalized.
    pub(crate) fn finalized(&self, feature: &str) -> i16 {
        self.finalized.get(feature).copied().unwrap_or(0)
    }

    /// Returns the versions of the API that the broker supports.
    pub(crate) fn range(&self, key: ApiKey) -> Option<VersionRange> {
        self.apis.get(&key.0).copied()
    }

    /// Returns all APIs that the broker supports, sorted by key, including those unknown to this client.
    pub(crate) fn all(&self) -> Vec<(ApiKey, VersionRange)> {
        let mut all: Vec<_> = self.apis.iter().map(|(key, range)| (ApiKey(*key), *range)).collect();
        all.sort_by_key(|(key, _)| key.0);
        all
    }

    /// Returns the highest version up to `limit` that both broker and client support.
    pub(crate) fn choose(&self, key: ApiKey, limit: i16) -> Result<i16> {
        let Some(server) = self.range(key) else {
            return Err(Error::Unsupported(format!("The server does not support {key}.")));
        };
        match usable(key, server) {
            Some(range) if range.min <= limit => Ok(range.max.min(limit)),
            _ => Err(Error::Unsupported(format!(
                "The server supports {key} only in versions {} to {}.",
                server.min, server.max
            ))),
        }
    }
}

/// Returns the versions that both broker and client support.
pub(crate) fn usable(key: ApiKey, server: VersionRange) -> Option<VersionRange> {
    let api = key.api()?;
    let range = VersionRange { min: server.min.max(api.min), max: server.max.min(api.max) };
    (range.min <= range.max).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_common_version_is_used() {
        let check = |min, max, limit, expect: Option<i16>| {
            let versions = ServerVersions::new([(3, VersionRange { min, max })], []);
            assert_eq!(versions.choose(ApiKey::METADATA, limit).ok(), expect, "{min}..{max}, {limit}");
        };
        check(0, 13, i16::MAX, Some(13));
        check(0, 99, i16::MAX, Some(13));
        check(0, 5, i16::MAX, Some(5));
        check(0, 13, 9, Some(9));
        check(14, 20, i16::MAX, None);
        check(10, 13, 9, None);
        let none = ServerVersions::default();
        assert!(matches!(none.choose(ApiKey::METADATA, 1), Err(Error::Unsupported(_))));
    }
}
