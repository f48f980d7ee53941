//! The functions that a stored plan may name.
//!
//! Invariant: each function keeps its name and its results, which `testdata/views` of the crate `sql` records. If an
//! upgrade of DataFusion changes a function, [`crate::released_functions`] must restore the old results.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use datafusion::logical_expr::ScalarUDF;

use crate::{arithmetic, corrections, size_limits, text_forms, time_texts, times};

/// The most bytes that one call may build. The limit decides which rows fail, so it is not configurable.
const VALUE_BYTES_MAX: usize = 64 << 20;

/// The functions of DataFusion that a stored plan may name.
const LISTED: &str = "abs acos array_compact array_concat array_element array_has array_has_all array_length array_position \
    array_slice array_to_string ascii asin atan atan2 btrim cardinality cbrt ceil character_length chr coalesce concat concat_ws cos \
    date_bin date_part date_trunc decode degrees encode exp floor get_field greatest initcap least left ln log log10 lower lpad ltrim \
    make_array make_date md5 named_struct nullif octet_length overlay pi power radians regexp_count regexp_like regexp_match \
    regexp_replace repeat replace reverse right round rpad rtrim sha256 signum sin split_part sqrt starts_with string_to_array strpos \
    substr tan to_char to_date to_hex to_timestamp translate trunc upper";

/// Returns the function that a stored plan means by this name.
pub(super) fn find(name: &str) -> Option<Arc<ScalarUDF>> {
    static ALL: LazyLock<BTreeMap<String, Arc<ScalarUDF>>> = LazyLock::new(|| {
        let mut listed = size_limits::bounded(crate::released_functions::for_stored_plans(), VALUE_BYTES_MAX);
        listed.retain(|function| LISTED.split_whitespace().any(|name| name == function.name()));
        let added = [
            crate::functions::all(VALUE_BYTES_MAX),
            crate::postgres::functions(VALUE_BYTES_MAX),
            arithmetic::inserted_functions(),
            corrections::inserted_functions(),
            text_forms::inserted_functions(),
            crate::local_times::functions::all(),
            times::inserted_functions(),
            crate::subqueries::inserted_functions(),
            vec![time_texts::to_instant(), time_texts::with_sort_prefix(), time_texts::without_sort_prefix()],
            vec![size_limits::bounded_value(VALUE_BYTES_MAX)],
        ];
        let all = listed.into_iter().chain(added.into_iter().flatten().map(Arc::new));
        all.map(|function| (function.name().to_owned(), function)).collect()
    });
    ALL.get(name).cloned()
}
