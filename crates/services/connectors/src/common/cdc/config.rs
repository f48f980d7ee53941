//! Setting definitions that the CDC connectors share.

use connect::config::{ConfigKey, Importance, Type, Width};

pub(crate) const fn key(name: &'static str, kind: Type, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, kind, Importance::Medium, doc).wide(Width::Medium)
}

pub(crate) const fn patterns(name: &'static str, doc: &'static str) -> ConfigKey {
    key(name, Type::List, doc).default("")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotMode {
    Initial,
    InitialOnly,
    Always,
    Never,
}
