//! IncrementalAlterConfigs and AlterConfigs. The broker validates what only it can check and forwards the
//! remaining resources to the controller, like Kafka's `ConfigAdminManager`.
//!
//! ```text
//!  resources ─► duplicates, null values ─► broker configs: valid here? ─► controller ─► results in order
//!                     └─ rejected ─────────────────┴─ rejected, or applied (loggers) ─────►┘
//! ```
//! Invariant: the response has one result per resource, in request order.

pub mod incremental;
mod preprocess;
pub mod replace;

use base::error_code::ErrorCode;
use base::refusal::Refusal;

/// The result for one resource.
type Outcome = Result<(), Refusal>;

/// Keeps only the resources without a local result, which go to the controller.
fn keep_undecided<R>(resources: &mut Vec<R>, judged: &[Option<Outcome>]) {
    let mut undecided = judged.iter().map(Option::is_none);
    resources.retain(|_| undecided.next().unwrap_or(false));
}

/// Returns `rows` with the controller's results in the positions of the forwarded resources. If the
/// controller request failed as a whole, `refused` sets its error on each of them.
fn merged<R>(
    rows: Vec<R>,
    judged: &[Option<Outcome>],
    answered: Result<Vec<R>, ErrorCode>,
    refused: impl Fn(R, ErrorCode) -> R,
) -> Vec<R> {
    let mut answered = answered.map(Vec::into_iter);
    let fill = |(row, judged): (R, &Option<Outcome>)| match (&mut answered, judged) {
        (_, Some(_)) => row,
        (Ok(answers), None) => answers.next().unwrap_or(row),
        (Err(code), None) => refused(row, *code),
    };
    rows.into_iter().zip(judged).map(fill).collect()
}
