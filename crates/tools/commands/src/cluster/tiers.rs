//! `ottla cluster tiers`.

use operations::{Result, Session};
use serde_json::{Value as Json, json};
use terminal::progress::format_bytes;

use crate::output::{Output, offsets, strings, table};

pub(super) async fn run(topics: &[String], session: &Session, output: &Output) -> Result<()> {
    output.print(recovery::status(session.admin().await?, topics).await?, |rows| {
        let rows = rows.as_array().map_or(&[][..], Vec::as_slice);
        if rows.is_empty() {
            return "No topic is tiered. Set remote.storage.enable=true on a topic.\n".to_owned();
        }
        let range = |row: &Json, from: &str, to: &str| Some(offsets(row[from].as_i64()?, row[to].as_i64()?));
        let size = |row: &Json, field: &str| row[field].as_u64().map(format_bytes);
        let shown = rows.iter().map(|row| {
            let leads = row["leads"] == true;
            json!({
                "topic": row["topic"], "partition": row["partition"], "broker": format!("{}{}", row["broker"], if leads { "*" } else { "" }),
                "remote": range(row, "log_start", "uploaded_end"), "remote_size": size(row, "remote_bytes"),
                "local": range(row, "local_start", "log_end"), "local_size": size(row, "local_bytes"),
                "state": (leads || row["log_end"].is_null()).then_some(&row["reason"]),
            })
        });
        let mut text = table(&shown.collect(), "topic partition broker remote remote_size local local_size state");
        for (row, failure) in rows.iter().flat_map(|row| strings(&row["failures"]).map(move |failure| (row, failure))) {
            text += &format!("{}-{} on broker {}: {failure}\n", row["topic"].as_str().unwrap_or_default(), row["partition"], row["broker"]);
        }
        text
    })
}
