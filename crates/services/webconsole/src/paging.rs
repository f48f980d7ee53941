//! Filters, sorts and pages long lists, so that the browser gets one page.

use std::cmp::Ordering;

use operations::Result;
use serde_json::{Value as Json, json};

use crate::params::Params;

/// Applies `search`, `sort`, `descending`, `skip` and `limit` to rows that have a name.
pub(crate) fn page(mut rows: Vec<Json>, params: &Params) -> Result<Json> {
    if let Some(search) = params.optional("search").map(str::to_lowercase) {
        rows.retain(|row| row["name"].as_str().is_some_and(|name| name.to_lowercase().contains(&search)));
    }
    let (column, descending) = (params.optional("sort").unwrap_or("name"), params.flag("descending"));
    let mut order: Vec<_> = rows.iter().map(|row| (&row[column], row)).collect();
    order.sort_by(|(a, _), (b, _)| {
        a.is_null().cmp(&b.is_null()).then_with(|| if descending { compare(b, a) } else { compare(a, b) })
    });
    let (skip, limit) = (params.number("skip")?.unwrap_or(0), params.number("limit")?.unwrap_or(usize::MAX));
    Ok(
        json!({"total": order.len(), "rows": order.into_iter().skip(skip).take(limit).map(|(_, row)| row.clone()).collect::<Json>()}),
    )
}

fn compare(a: &Json, b: &Json) -> Ordering {
    match (a, b) {
        (Json::String(a), Json::String(b)) => a.cmp(b),
        (Json::Number(x), Json::Number(y)) => {
            x.as_f64().partial_cmp(&y.as_f64()).unwrap_or(Ordering::Equal).then(x.as_i64().cmp(&y.as_i64()))
        }
        (Json::Array(a), Json::Array(b)) => a.iter().map(Json::as_str).cmp(b.iter().map(Json::as_str)),
        _ => a.as_bool().cmp(&b.as_bool()),
    }
}
