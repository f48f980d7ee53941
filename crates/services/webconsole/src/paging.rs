//! Filters, sorts and pages long lists, so that the browser gets one page.

use std::cmp::Ordering;

use operations::offset_snapshot::Topics;
use operations::{Result, Session};
use serde::Serialize;
use serde_json::{Value as Json, json};

use crate::params::Params;

/// Applies `search`, `sort`, `descending`, `skip` and `limit` to rows that have a name.
pub(crate) fn page(mut rows: Vec<Json>, params: &Params) -> Result<Json> {
    if let Some(search) = params.optional("search").map(str::to_lowercase) {
        rows.retain(|row| row["name"].as_str().is_some_and(|name| name.to_lowercase().contains(&search)));
    }
    let (column, descending) = (params.optional("sort").unwrap_or("name"), params.flag("descending"));

    // Rows without a value come last in either direction.
    let mut order: Vec<_> = rows.iter().map(|row| (&row[column], row)).collect();
    order.sort_by(|(a, _), (b, _)| {
        a.is_null().cmp(&b.is_null()).then_with(|| if descending { compare(b, a) } else { compare(a, b) })
    });

    let (skip, limit) = (params.number("skip")?.unwrap_or(0), params.number("limit")?.unwrap_or(usize::MAX));
    Ok(
        json!({"total": order.len(), "rows": order.into_iter().skip(skip).take(limit).map(|(_, row)| row.clone()).collect::<Json>()}),
    )
}

/// Like [`page`] for topics. If the list is sorted by name, figures are fetched only for the topics of the page.
/// `complete` adds further columns to a row.
pub(crate) async fn topics(session: &Session, params: &Params, complete: impl Fn(&mut Json)) -> Result<Json> {
    let search = params.optional("search").unwrap_or_default().to_lowercase();
    let is_by_name =
        params.optional("sort").is_none_or(|column| column == "name") && !params.flag("descending");
    let (skip, limit, mut total) =
        (params.number("skip")?.unwrap_or(0), params.number("limit")?.unwrap_or(usize::MAX), 0);
    let choose = |all: &mut Topics| {
        let with_internal = params.flag("internal");
        all.retain(|name, topic| {
            (with_internal || !topic.is_internal)
                && (search.is_empty() || name.to_lowercase().contains(&search))
        });
        total = all.len();
        if is_by_name {
            *all = std::mem::take(all).into_iter().skip(skip).take(limit).collect();
        }
    };

    let mut rows = to_rows(&operations::topics::list_some(session, choose).await?);
    rows.iter_mut().for_each(complete);
    if is_by_name { Ok(json!({"total": total, "rows": rows})) } else { page(rows, params) }
}

/// Converts a list to JSON, in which a page can name any column.
pub(crate) fn to_rows(list: &[impl Serialize]) -> Vec<Json> {
    list.iter().map(|item| json!(item)).collect()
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
