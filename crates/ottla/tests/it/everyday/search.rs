//! Finding records, in the command line and in the console.

use serde_json::{Value, json};
use testkit::Cluster;

/// Returns a node with these services, and the URL of its console.
fn start(services: &[&str]) -> (Cluster, String) {
    let mut node = Cluster::standalone(&[]).with_services(services).started();
    let console = format!("http://{}", node.named_address("console"));
    node.await_log(1, &format!("  {console}"));
    (node, console)
}

/// Returns the last update of a search, with the records of all its updates.
async fn search(console: &str, topic: &str, input: &str) -> Value {
    let params = json!({"topic": topic, "filter": input, "time_zone": "Europe/Paris"});
    let request = http_server::client().post(format!("{console}/api/records.scan"));
    let response = request.header("x-ottla-console", "1").body(params.to_string()).send().await.unwrap();
    let body = response.text().await.unwrap();
    let mut last = Value::Null;
    let mut records = Vec::new();
    for line in body.lines() {
        last = serde_json::from_str(line).unwrap();
        records.extend(last["records"].as_array().cloned().unwrap_or_default());
    }
    last["records"] = records.into();
    last
}

#[test]
fn conditions_and_key_fields_have_the_same_paths() {
    let node = Cluster::standalone(&[]).started();
    let lyon = r#"{"from":"app","group":{"on":1},"customer":{"address":{"city":"Lyon"}}}"#;
    let kiel = r#"{"from":"web","group":{"on":2},"customer":{"address":{"city":"Kiel"}},"other":"app"}"#;
    node.write("orders.jsonl", &format!("{lyon}\n{kiel}\n"));
    node.tool("topic create orders -p 3");
    node.tool(&format!(
        "produce orders --file {} --key-field customer.address.city",
        node.path("orders.jsonl").display()
    ));
    for condition in
        ["customer.address.city='Lyon'", "customer->address->city=ROWKEY||''AND(from='app')", "group.on<2"]
    {
        assert_eq!(node.tool(&format!("consume orders --where {condition}")).trim(), lyon, "{condition}");
    }
    // Here double quotes always name a field, which is null where it is missing.
    assert_eq!(node.tool(r#"consume orders --where from<>"other""#).trim(), kiel);
}

#[tokio::test]
async fn the_search_box_reads_its_input_as_the_records_suggest() {
    let (node, console) = start(&["console"]);
    node.tool("topic create events logs -p 3");
    node.tool(r#"produce events {"type":"order","order":{"id":1},"a":1,"b":1,"at":"2026-01-05T07:59:00Z"}"#);
    node.tool(r#"produce events {"type":"O'Hara","a":1,"b":2,"at":"2026-01-05T07:50:00Z"} -H trace=t-17"#);
    node.tool(&format!("produce logs {}?status=500&a.b.c=1", "é".repeat(3000)));
    node.tool("produce logs status=200");
    for (topic, input, matched, is_text) in [
        ("events", r#"type == "order""#, 1, false),
        ("events", "type=order", 1, false),
        ("events", r#""type" IN ("order", "O'Hara")"#, 2, false),
        ("events", r#"a = "b""#, 1, false),
        ("events", "a <> B", 1, false),
        ("events", r#"at >= "2026-01-05 08:55""#, 1, false),
        ("events", r#"HEADERS["trace"] ILIKE "T-%""#, 1, false),
        ("events", "'a=1'", 0, true),
        ("logs", "status=500", 1, true),
        ("logs", "a.b.c=1", 1, true),
        ("logs", "GET / => status = ?", 0, true),
        ("logs", "ROWVALUE LIKE 'status%'", 1, false),
    ] {
        let found = search(&console, topic, input).await;
        let outcome = json!([found["matched"], found["is_text_search"], found["warnings"]]);
        assert_eq!(outcome, json!([matched, is_text, []]), "{input}: {found}");
    }
    assert!(search(&console, "events", "a >").await["message"].as_str().unwrap().contains("Syntax Error"));

    let far = json!({"part": "value", "before": format!("…{}?", "é".repeat(12)), "matched": "status=500", "after": "&a.b.c=1"});
    assert_eq!(search(&console, "logs", "STATUS=500").await["records"][0]["excerpt"], far);
    let header = json!({"part": "header", "before": "trace: ", "matched": "t-17", "after": ""});
    assert_eq!(search(&console, "events", "t-17").await["records"][0]["excerpt"], header);
}

#[test]
fn everyday_jobs_work_in_a_small_browser_window() {
    testkit::long_test!(Console);
    let (node, console) = start(&["registry", "connect", "sql", "console"]);
    let Some(output) = testkit::compat("console/run", &["everyday", &console, &node.address(1)]) else {
        return;
    };
    assert_eq!(output.matches(": ok").count(), 13, "{output}");
}

#[test]
fn the_list_of_records_grows_and_any_record_is_found() {
    testkit::long_test!(Console);
    let (node, console) = start(&["registry", "console"]);
    let Some(output) = testkit::compat("console/run", &["records", &console, &node.address(1)]) else {
        return;
    };
    assert_eq!(output.matches(": ok").count(), 13, "{output}");
}
