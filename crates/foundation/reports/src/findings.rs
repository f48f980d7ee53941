//! Findings: what is wrong, since when, why, and what to do about it.
//!
//! The component that knows a cause creates a [`Finding`] for it. `ottla status`, the console and the metrics only
//! show the list. This crate reads no clock: times are arguments, in milliseconds since the Unix epoch.
//!
//! Brokers and services send these types as JSON, and Connect stores them in its status topic. Fields can be added, but not renamed.

mod code;
mod finding;
mod lineage;
mod progress;

pub use code::{Code, Severity};
pub use finding::{Finding, Kind, Onsets, Subject};
pub use lineage::{Part, Report};
pub use progress::{PATIENCE_MS, Progress, Rejections, Skips};

/// A read-only broker config whose value has one row of JSON for each finding. DescribeConfigs returns this config
/// only when it is requested by name.
pub const BROKER_CONFIG: &str = "ottla.health.findings";

/// A broker config like `ottla.services.urls`, but without the address of any service that has never been used,
/// because a request to that address would start the service.
pub const USED_SERVICES_CONFIG: &str = "ottla.services.used";

/// The route at which Connect and SQL respond with a [`Report`].
pub const ROUTE: &str = "/findings";

/// The gauge that is 1 for each finding, with the labels of [`Finding::labels`].
pub const METRIC: &str = "ottla_finding";
/// The description of [`METRIC`].
pub const METRIC_HELP: &str = "1 for each problem or warning that ottla status lists";
