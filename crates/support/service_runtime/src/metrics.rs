//! The `/metrics` page of a service, in OpenMetrics text.

use std::collections::BTreeMap;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Metric, Registry};

/// The media type of a page.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type Labels = Vec<(&'static str, String)>;

/// The current values of a service's metrics.
#[derive(Debug, Default)]
pub struct Page {
    registry: Registry,
    counters: BTreeMap<String, Family<Labels, Counter>>,
    gauges: BTreeMap<String, Family<Labels, Gauge>>,
}

impl Page {
    /// Adds a sample of a counter. `_total` is appended to the name.
    pub fn counter(&mut self, name: &str, help: &str, labels: &[(&'static str, &str)], value: u64) {
        family(&mut self.registry, &mut self.counters, name, help)
            .get_or_create(&owned(labels))
            .inc_by(value);
    }

    /// Adds a sample of a gauge.
    pub fn gauge(&mut self, name: &str, help: &str, labels: &[(&'static str, &str)], value: i64) {
        family(&mut self.registry, &mut self.gauges, name, help).get_or_create(&owned(labels)).set(value);
    }
}

/// Returns the metric family with this name, and registers it at its first use.
fn family<'a, F: Metric + Clone + Default>(
    registry: &mut Registry,
    known: &'a mut BTreeMap<String, F>,
    name: &str,
    help: &str,
) -> &'a F {
    known.entry(name.to_owned()).or_insert_with(|| {
        let family = F::default();
        registry.register(name, help, family.clone());
        family
    })
}

fn owned(labels: &[(&'static str, &str)]) -> Labels {
    labels.iter().map(|(name, text)| (*name, (*text).to_owned())).collect()
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)
            .expect("writing to a string cannot fail");
        ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn label_values_are_escaped_once() {
        let mut page = Page::default();
        page.counter("a", "Help", &[("name", "x\"\n")], 3);
        let body = axum::body::to_bytes(page.into_response().into_body(), 1000).await.unwrap();
        assert!(String::from_utf8_lossy(&body).contains(r#"a_total{name="x\"\n"} 3"#), "{body:?}");
    }
}
