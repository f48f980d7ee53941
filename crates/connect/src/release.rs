//! The release that created a connector. The release selects the defaults that decide a connector's output, so that an
//! upgrade changes no output.

use std::fmt;

use crate::config::Properties;

/// The setting that overrides the stored release. The herder also passes the stored one in it.
pub(crate) const KEY: &str = "ottla.release";

/// A release of Ottla, without its patch number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Release {
    major: u16,
    minor: u16,
}

impl Release {
    /// Release 1.0 and all before it, which did not mark their connectors.
    pub const V1_0: Self = Self { major: 1, minor: 0 };
    /// Release 1.1.
    pub const V1_1: Self = Self { major: 1, minor: 1 };
    /// Release 1.2.
    pub const V1_2: Self = Self { major: 1, minor: 2 };
    /// The release with which new connectors are marked.
    pub const CURRENT: Self = Self::V1_2;

    /// Returns the release that a connector's properties name, or else the current one.
    pub fn of(properties: &Properties) -> Self {
        properties.get(KEY).and_then(|text| Self::parse(text)).unwrap_or(Self::CURRENT)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.trim().split_once('.')?;
        Some(Self { major: major.parse().ok()?, minor: minor.parse().ok()? })
    }
}

/// Formats the release as `MAJOR.MINOR`, such as `1.1`.
impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}
