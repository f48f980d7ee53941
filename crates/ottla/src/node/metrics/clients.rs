//! The metrics that clients push (KIP-714), translated from OpenTelemetry's protobuf. The message types below have
//! only the fields of that format that are needed.
//!
//! Invariant: no payload can make the page invalid: names are sanitized, and a repeated series is dropped.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker::telemetry::Pushed;
use prost::Message;

use super::page::Page;

const SERIES_PER_CLIENT_MAX: usize = 2000;
const NAME_MAX: usize = 200;
const LABELS_MAX: usize = 10;

#[derive(Message)]
struct MetricsData {
    #[prost(message, repeated, tag = "1")]
    resources: Vec<ResourceMetrics>,
}

#[derive(Message)]
struct ResourceMetrics {
    #[prost(message, repeated, tag = "2")]
    scopes: Vec<ScopeMetrics>,
}

#[derive(Message)]
struct ScopeMetrics {
    #[prost(message, repeated, tag = "2")]
    metrics: Vec<Metric>,
}

#[derive(Message)]
struct Metric {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "5")]
    gauge: Option<Points>,
    #[prost(message, optional, tag = "7")]
    sum: Option<Points>,
}

#[derive(Message)]
struct Points {
    #[prost(message, repeated, tag = "1")]
    points: Vec<Point>,
}

#[derive(Message)]
struct Point {
    #[prost(double, optional, tag = "4")]
    as_double: Option<f64>,
    #[prost(sfixed64, optional, tag = "6")]
    as_int: Option<i64>,
    #[prost(message, repeated, tag = "7")]
    attributes: Vec<Attribute>,
}

#[derive(Message)]
struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
    #[prost(int64, optional, tag = "3")]
    number: Option<i64>,
}

type Labels = BTreeMap<String, Arc<str>>;

/// Adds the gauges and sums that clients have pushed, labelled with each client's ids. A payload that cannot be
/// decoded and a value that is not finite are skipped.
pub(super) fn add(page: &mut Page, clients: &[Pushed]) {
    let mut families: BTreeMap<String, BTreeMap<Labels, f64>> = BTreeMap::new();
    for client in clients {
        let Ok(data) = MetricsData::decode(client.payload.clone()) else { continue };
        let metrics =
            data.resources.iter().flat_map(|resource| &resource.scopes).flat_map(|scope| &scope.metrics);
        let points = metrics.flat_map(|metric| {
            metric
                .gauge
                .iter()
                .chain(&metric.sum)
                .flat_map(|points| &points.points)
                .map(move |point| (metric, point))
        });
        let own = [
            ("client_id", client.client_id.clone()),
            ("client_instance_id", client.instance.to_string().into()),
        ];

        for (metric, point) in points.take(SERIES_PER_CLIENT_MAX) {
            let Some(value) =
                point.as_double.or(point.as_int.map(|value| value as f64)).filter(|value| value.is_finite())
            else {
                continue;
            };
            let attributes = point.attributes.iter().filter_map(label).take(LABELS_MAX);
            let labels =
                attributes.chain(own.clone().map(|(name, value)| (name.to_owned(), value))).collect();
            let name =
                format!("ottla_client_{}", sanitized(metric.name.trim_start_matches("org.apache.kafka.")));
            families.entry(name).or_default().insert(labels, value);
        }
    }

    for (name, series) in families {
        add_family(page, name, series);
    }
}

/// Adds the series of one metric. They may have different labels, so each gets an empty value for those that it lacks.
fn add_family(page: &mut Page, name: String, series: BTreeMap<Labels, f64>) {
    let attribute_names: std::collections::BTreeSet<_> =
        series.keys().flat_map(Labels::keys).filter(|name| !name.starts_with("client_i")).cloned().collect();
    let mut names = vec!["client_id".to_owned(), "client_instance_id".to_owned()];
    names.extend(attribute_names.into_iter().take(LABELS_MAX));

    let values_of =
        |labels: Labels| names.iter().map(|name| labels.get(name).cloned().unwrap_or_default()).collect();
    let rows: BTreeMap<Vec<Arc<str>>, f64> =
        series.into_iter().map(|(labels, value)| (values_of(labels), value)).collect();

    let family = page.gauge(name, "Pushed by a client", &[]);
    family.labels = names.into_iter().map(Into::into).collect();
    for (labels, value) in rows {
        family.add(labels, value);
    }
}

fn label(attribute: &Attribute) -> Option<(String, Arc<str>)> {
    let value = attribute.value.as_ref()?;
    let text = value.text.clone().or_else(|| Some(value.number?.to_string()))?;
    let name = Some(sanitized(&attribute.key))
        .filter(|name| name.starts_with(|first: char| first.is_ascii_alphabetic()))?;
    Some((name, text[..text.floor_char_boundary(NAME_MAX)].into()))
}

fn sanitized(name: &str) -> String {
    name.chars()
        .take(NAME_MAX)
        .map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' })
        .collect()
}
