//! Stands in for `standard` in a build without the feature `analytics`.

use serde_json::value::RawValue;

use crate::error::{Error, Result};
use crate::server::Server;
use crate::server::monitor::{Round, Watched};
use crate::server::permissions::Rejection;
use crate::server::results::Results;
use crate::server::session::Session;
use crate::server::standard_request::StandardRequest;

/// Whether this build runs standard SQL.
pub(crate) const IS_AVAILABLE: bool = false;

fn refused<T>() -> Result<T, Rejection> {
    Err(Rejection::Coded("0A000", Error::statement(crate::NEEDS_ANALYTICS)))
}

pub(crate) struct CapturedTables;

impl CapturedTables {
    pub(crate) fn new(_: client::Secured, _: client::Admin) -> Self {
        Self
    }
}

#[derive(Default)]
pub(crate) struct SampledColumns(());

/// No value of this type exists, because [`Self::start`] always fails.
pub(crate) enum ParquetExport {}

impl ParquetExport {
    pub(crate) fn start<'a>(_: impl Iterator<Item = (&'a str, &'a str)>) -> Result<Self> {
        Err(Error::statement(crate::NEEDS_ANALYTICS))
    }

    pub(crate) fn write(&mut self, _: &[&RawValue], _: usize) -> Result<()> {
        match *self {}
    }

    pub(crate) fn finish(self) -> Result<()> {
        match self {}
    }
}

/// Always UTC.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TimeZone(());

impl TimeZone {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        name.eq_ignore_ascii_case("UTC").then(Self::default)
    }

    pub(crate) fn name(&self) -> &'static str {
        "UTC"
    }

    pub(crate) fn local(&self, instant: i64) -> i64 {
        instant
    }

    pub(crate) fn offset_text(&self, _: i64) -> String {
        "+00".to_owned()
    }
}

impl Server {
    pub(crate) fn watched_views(&self) -> Vec<Watched> {
        Vec::new()
    }

    pub(crate) async fn check_views(&self, _: &mut Round<'_>) {}

    pub(crate) fn list_views(&self, _: &Session) -> Vec<serde_json::Value> {
        Vec::new()
    }

    pub(crate) fn names_view(&self, _: &str, _: &Session) -> bool {
        false
    }

    pub(crate) fn is_standard_table(&self, _: &str, _: &Session) -> bool {
        false
    }

    pub(crate) async fn wait_for_all_written_rows(&self, _: &Session) -> Vec<String> {
        Vec::new()
    }

    pub(crate) async fn infer_written_parameters(
        &self,
        _: StandardRequest<'_>,
        _: &Session,
    ) -> Result<Vec<Option<u32>>, Rejection> {
        refused()
    }

    pub(crate) async fn define(
        &self,
        _: StandardRequest<'_>,
        _: &mut Session,
    ) -> Result<(String, Vec<String>), Rejection> {
        refused()
    }

    pub(crate) async fn commit_definitions(&self, _: &mut Session) -> Result<Vec<String>, Rejection> {
        Ok(Vec::new())
    }

    pub(crate) async fn standard_query(
        &self,
        _: StandardRequest<'_>,
        _: &Session,
    ) -> Result<Results, Rejection> {
        refused()
    }

    pub(crate) async fn infer_parameters(
        &self,
        _: StandardRequest<'_>,
        _: &Session,
    ) -> Result<Vec<Option<u32>>, Rejection> {
        refused()
    }
}
