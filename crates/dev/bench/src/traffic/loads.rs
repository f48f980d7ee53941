//! The loads of `bench traffic`, with their topics and goals.

use clap::ValueEnum;
use wire::compress::{Compression, CompressionType};

use super::generator::Shape;
use crate::compare::goals::Bound::{self, AtLeast, AtMost, AtMostBOver};

/// A load of `bench traffic`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum TrafficLoad {
    /// Batches of 1 KiB, as fast as possible.
    Small,
    /// The same at 8,000 records a second.
    Steady,
    /// One such batch in a request, at 2,000 records a second.
    Single,
    /// Batches of 16 KiB, as fast as possible.
    Large,
    /// The same, compressed.
    Lz4,
    /// Small batches with `flush.messages=1`, against the same without.
    Durable,
    /// 250 MB a second to one replica, with retention.
    Sustained,
    /// The same as fast as possible.
    Saturated,
    /// A quiet topic while another one expires, against the same at rest.
    Expiry,
}

pub(super) struct TopicShape {
    pub(super) partitions: i32,
    pub(super) replicas: i16,
    pub(super) configs: &'static [(&'static str, &'static str)],
}

/// A load's line in the report.
pub(super) struct Goal {
    pub(super) title: &'static str,
    pub(super) unit: &'static str,
    /// What must be met, and the aim.
    pub(super) bounds: (Bound, Bound),
}

impl TrafficLoad {
    pub(super) fn shape(self) -> Shape {
        let small = Shape {
            connections_per_broker: 4,
            batches_per_request: 8,
            records_per_batch: 2,
            compression: Compression::None,
            records_per_second: None,
            has_consumer: true,
        };
        let large = Shape { connections_per_broker: 2, records_per_batch: 32, ..small };
        let single = Shape { connections_per_broker: 1, batches_per_request: 1, ..small };
        let saturated = Shape { records_per_batch: 240, has_consumer: false, ..single };
        match self {
            Self::Small | Self::Durable => small,
            Self::Steady => Shape { records_per_second: Some(8000.0), ..small },
            Self::Single => Shape { records_per_second: Some(2000.0), ..single },
            Self::Large => large,
            Self::Lz4 => {
                Shape { compression: Compression::with_default_level(CompressionType::Lz4), ..large }
            }
            Self::Sustained => Shape { records_per_second: Some(475_000.0), ..saturated },
            Self::Saturated => saturated,
            Self::Expiry => Shape { records_per_second: Some(500.0), ..single },
        }
    }

    /// Returns whether its figure is the CPU time per record.
    pub(super) fn reports_cpu(self) -> bool {
        matches!(self, Self::Small | Self::Steady | Self::Single | Self::Large | Self::Lz4)
    }

    pub(super) fn topic(self) -> TopicShape {
        let usual = TopicShape { partitions: 100, replicas: 3, configs: &[] };
        match self {
            Self::Small | Self::Steady | Self::Single | Self::Large | Self::Lz4 => usual,
            Self::Durable => TopicShape { configs: &[("flush.messages", "1")], ..usual },
            Self::Sustained | Self::Saturated => {
                TopicShape { partitions: 1, replicas: 1, configs: &[("retention.bytes", "2147483648")] }
            }
            Self::Expiry => TopicShape { partitions: 6, ..usual },
        }
    }

    pub(super) fn goal(self) -> Goal {
        let below_baseline =
            |title, unit, least, aim| Goal { title, unit, bounds: (AtMostBOver(least), AtMostBOver(aim)) };
        match self {
            Self::Small => below_baseline("small batches", "CPU µs/record", 9.0, 15.0),
            Self::Steady => below_baseline("small batches, 8,000 records/s", "CPU µs/record", 4.0, 10.0),
            Self::Single => below_baseline("single batches, 2,000 records/s", "CPU µs/record", 4.0, 10.0),
            Self::Large => below_baseline("large batches", "CPU µs/record", 3.5, 6.0),
            Self::Lz4 => below_baseline("large batches, lz4", "CPU µs/record", 4.5, 8.0),
            Self::Sustained => below_baseline("250 MB/s with retention, p99.9", "ms", 10.0, 100.0),
            Self::Saturated => below_baseline("128 KiB batches at saturation, p99.9", "ms", 1.0, 4.0),
            Self::Durable => {
                Goal { title: "durable ÷ ordinary rate", unit: "of 1", bounds: (AtLeast(0.5), AtLeast(0.9)) }
            }
            Self::Expiry => Goal {
                title: "slowest produce, during expiry ÷ at rest",
                unit: "times",
                bounds: (AtMost(5.0), AtMost(2.0)),
            },
        }
    }
}
