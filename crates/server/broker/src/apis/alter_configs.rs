//! IncrementalAlterConfigs and AlterConfigs. The broker validates what only it can check and forwards the
//! remaining resources to the controller, like Kafka's `ConfigAdminManager`.
//!
//! ```text
//!  resources ─► duplicates, null values ─► broker configs: valid here? ─► controller ─► results in order
//!                     └─ rejected ─────────────────┴─ rejected, or applied (loggers) ─────►┘
//! ```
//! Invariant: a result that the broker decides itself has the position of its resource in the request. The
//! controller's results fill the other positions in the order in which it returns them, which for Ottla's
//! controller is request order. `merge_results` does not match them by name. It asserts that there is one
//! row per resource, and `results_keep_the_positions_of_their_resources` tests the positions.
//!
//! A duplicate resource is rejected only in IncrementalAlterConfigs. In AlterConfigs it closes the
//! connection, as in Kafka.

pub mod incremental;
mod preprocess;
pub mod replace;

use base::error_code::ErrorCode;
use base::refusal::Refusal;

/// The result for one resource.
type Outcome = Result<(), Refusal>;

/// Keeps only the resources without a local result, which go to the controller.
fn retain_forwarded<R>(resources: &mut Vec<R>, local_results: &[Option<Outcome>]) {
    let mut is_forwarded = local_results.iter().map(Option::is_none);
    resources.retain(|_| is_forwarded.next().unwrap_or(false));
}

/// Returns `rows` with the controller's results in the positions of the forwarded resources. If the
/// controller request failed as a whole, or its response lacks a resource, `with_error` sets an error.
fn merge_results<R>(
    rows: Vec<R>,
    local_results: &[Option<Outcome>],
    controller_results: Result<Vec<R>, ErrorCode>,
    with_error: impl Fn(R, ErrorCode) -> R,
) -> Vec<R> {
    assert_eq!(rows.len(), local_results.len(), "each resource has one result");
    let mut controller_results = controller_results.map(Vec::into_iter);
    let fill = |(row, local_result): (R, &Option<Outcome>)| match (&mut controller_results, local_result) {
        (_, Some(_)) => row,
        (Ok(results), None) => {
            results.next().unwrap_or_else(|| with_error(row, ErrorCode::UNKNOWN_SERVER_ERROR))
        }
        (Err(code), None) => with_error(row, *code),
    };
    rows.into_iter().zip(local_results).map(fill).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_the_positions_of_their_resources() {
        let local_results = [None, Some(Ok(())), None];
        let check = |controller_results: Result<Vec<&'static str>, ErrorCode>, expected: [&str; 3]| {
            let with_error = |_, code: ErrorCode| code.name().unwrap();
            let rows = vec!["forwarded", "local", "forwarded"];
            assert_eq!(merge_results(rows, &local_results, controller_results, with_error), expected);
        };
        check(Ok(vec!["first", "second"]), ["first", "local", "second"]);
        check(Ok(vec!["first"]), ["first", "local", "UNKNOWN_SERVER_ERROR"]);
        check(Err(ErrorCode::NOT_CONTROLLER), ["NOT_CONTROLLER", "local", "NOT_CONTROLLER"]);
    }
}
