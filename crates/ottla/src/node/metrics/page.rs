//! The samples of one scrape, and their text.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use broker::metrics::Latency;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// The text formats, which differ in the name that describes a counter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `# TYPE` has the name without `_total`.
    OpenMetrics,
    /// `# TYPE` has the name of the samples.
    Prometheus,
}

#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) families: Vec<Family>,
    pub(super) histograms: Vec<Histograms>,
}

/// Histograms that differ in one label.
#[derive(Debug)]
pub(super) struct Histograms {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) label: &'static str,
    pub(super) by_label_value: Vec<(String, Latency)>,
}

/// A metric with all its samples.
#[derive(Clone, Debug)]
pub(super) struct Family {
    pub(super) name: Cow<'static, str>,
    pub(super) help: &'static str,
    /// The text format appends `_total` to the name of a counter.
    pub(super) is_counter: bool,
    pub(super) labels: Vec<Cow<'static, str>>,
    /// The label values of all samples, one sample after the other.
    pub(super) label_values: Vec<Arc<str>>,
    pub(super) values: Vec<f64>,
}

impl Family {
    pub(super) fn add(&mut self, labels: impl IntoIterator<Item = Arc<str>>, value: f64) {
        self.label_values.extend(labels);
        self.values.push(value);
        debug_assert_eq!(self.label_values.len(), self.values.len() * self.labels.len(), "{}", self.name);
    }

    fn encode_value(&self, encoder: &mut MetricEncoder<'_>, value: f64) -> fmt::Result {
        match (self.is_counter, value.fract() == 0.0 && value.abs() < 1e18) {
            (true, true) => encoder.encode_counter::<NoLabelSet, _, u64>(&(value as u64), None),
            (true, false) => encoder.encode_counter::<NoLabelSet, _, u64>(&value, None),
            (false, true) => encoder.encode_gauge(&(value as i64)),
            (false, false) => encoder.encode_gauge(&value),
        }
    }
}

impl Page {
    pub(super) fn gauge(
        &mut self,
        name: impl Into<Cow<'static, str>>,
        help: &'static str,
        labels: &[&'static str],
    ) -> &mut Family {
        let labels = labels.iter().map(|label| Cow::from(*label)).collect();
        self.families.push(Family {
            name: name.into(),
            help,
            is_counter: false,
            labels,
            label_values: Vec::new(),
            values: Vec::new(),
        });
        self.families.last_mut().expect("it was just added")
    }

    pub(super) fn counter(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: &[&'static str],
    ) -> &mut Family {
        let family = self.gauge(name, help, labels);
        family.is_counter = true;
        family
    }

    pub(super) fn into_text(self, format: Format) -> String {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(self));
        text::encode(&mut text, &registry).expect("writing to a string cannot fail");
        if format == Format::Prometheus { with_total_in_descriptors(&text) } else { text }
    }
}

/// Converts OpenMetrics to Prometheus' format by adding `_total` to the descriptors of counters. The encoder writes
/// only OpenMetrics, in which `# HELP` directly precedes `# TYPE`.
fn with_total_in_descriptors(text: &str) -> String {
    let mut result = String::with_capacity(text.len() + 4096);
    let mut lines = text.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        let counter =
            lines.peek().copied().and_then(|next| next.strip_prefix("# TYPE ")?.strip_suffix(" counter\n"));
        match counter.and_then(|name| Some((name, line.strip_prefix("# HELP ")?.strip_prefix(name)?))) {
            Some((name, help)) => {
                result.extend(["# HELP ", name, "_total", help, "# TYPE ", name, "_total counter\n"]);
                lines.next();
            }
            None => result.push_str(line),
        }
    }
    result
}

impl Collector for Page {
    /// Encodes all gauges and counters, and then the histograms. No family declares a unit, and no histogram has
    /// exemplars.
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in &self.families {
            let kind = if family.is_counter { MetricType::Counter } else { MetricType::Gauge };
            let mut samples = encoder.encode_descriptor(&family.name, family.help, None, kind)?;

            // `label_values` is one flat list, sample after sample, so each sample takes as many values as there are
            // labels.
            let (mut label_values, mut labels) = (family.label_values.iter(), Vec::new());
            for value in &family.values {
                labels.clear();
                labels.extend(
                    family.labels.iter().zip(&mut label_values).map(|(name, value)| (&**name, &**value)),
                );
                if labels.is_empty() {
                    family.encode_value(&mut samples, *value)?;
                } else {
                    family.encode_value(&mut samples.encode_family(&labels)?, *value)?;
                }
            }
        }

        for family in &self.histograms {
            let mut samples =
                encoder.encode_descriptor(family.name, family.help, None, MetricType::Histogram)?;
            for (label_value, Latency { sum, buckets, .. }) in &family.by_label_value {
                let count = buckets.iter().map(|(_, count)| count).sum();
                samples
                    .encode_family(&[(family.label, label_value.as_str())])?
                    .encode_histogram::<NoLabelSet>(*sum, count, buckets, None)?;
            }
        }
        Ok(())
    }
}
