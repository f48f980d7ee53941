//! Compares converters and transforms with Apache Kafka's recorded output for the same records
//! (`testdata/record-transforms.sh`).

use bytes::Bytes;
use serde_json::{Value as Json, json};

use super::{ConnectRecord, TransformPlugin};
use crate::config::Properties;
use crate::converter::{Converter, make};
use crate::data::Headers;
use crate::error::{Error, Result};

const CASES: &str = include_str!("../../testdata/transforms.in");
const OUTCOMES: &str = include_str!("../../testdata/transforms.out");

fn read(converter: &dyn Converter, json: Option<&Json>) -> Result<crate::SchemaAndValue> {
    let bytes = json.filter(|json| !json.is_null()).map(|json| Bytes::from(json.to_string()));
    converter.read("t", bytes.as_ref())
}

fn write(converter: &dyn Converter, data: &crate::SchemaAndValue) -> Result<Json> {
    let bytes = converter.write("t", data)?;
    Ok(bytes.map_or(Json::Null, |bytes| serde_json::from_slice(&bytes).expect("the converter writes JSON")))
}

fn outcome(case: &Json) -> Result<Json> {
    let schemas = case["schemas"].as_bool().unwrap_or(false).to_string();
    let json = make("JsonConverter", &Properties::from([("schemas.enable".to_owned(), schemas)]))?;
    let header = make("SimpleHeaderConverter", &Properties::new())?;
    let mut headers = Headers::default();
    for (name, value) in case["headers"].as_object().into_iter().flatten() {
        let text = Bytes::from(value.as_str().expect("headers are texts").to_owned());
        headers.add(name.as_str(), header.read("t", Some(&text))?);
    }
    let mut record = ConnectRecord {
        topic: case["topic"].as_str().unwrap_or("t").into(),
        partition: Some(3),
        key: read(&*json, case.get("key"))?,
        value: read(&*json, case.get("value"))?,
        timestamp: case["timestamp"].as_i64(),
        headers,
    };
    if let Some(name) = case["transform"].as_str() {
        let config = case["config"].as_object().expect("a transform has a config").iter();
        let config =
            config.map(|(key, value)| (key.clone(), value.as_str().expect("texts").to_owned())).collect();
        let plugin = TransformPlugin::find(name).ok_or_else(|| Error::config("no such transform"))?;
        match plugin.make(&config)?.apply(record, Some(42))? {
            Some(changed) => record = changed,
            None => return Ok(Json::Null),
        }
    }
    let mut outcome = json!({
        "topic": &*record.topic,
        "key": write(&*json, &record.key)?,
        "value": write(&*json, &record.value)?,
    });
    for entry in &record.headers {
        let text = header.write("t", &entry.value)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        outcome["headers"][&entry.key] = text.into();
    }
    Ok(outcome)
}

#[test]
fn records_become_what_apache_kafka_makes_of_them() {
    let mut wrong = Vec::new();
    for (case, expect) in CASES.lines().zip(OUTCOMES.lines()) {
        let parse = |line: &str| serde_json::from_str::<Json>(line).expect("a line is JSON");
        let (outcome, expect) = (outcome(&parse(case)), parse(expect));
        let found = outcome.as_ref().map_or_else(|_| json!({"error": true}), Json::clone);
        // `differs` marks and explains a deliberate difference, where Kafka rejects or loses data.
        let differs = parse(case).get("differs").is_some();
        if (found != expect) != differs {
            let why = outcome.err().map(|error| error.to_string()).unwrap_or_default();
            wrong.push(format!("{case}\n  Kafka {expect}\n  here  {found} {why}\n"));
        }
    }
    assert_eq!(CASES.lines().count(), OUTCOMES.lines().count());
    assert!(wrong.is_empty(), "{} cases differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn confluents_transforms_route_filter_and_drop() {
    let check = |name: &str, config: Json, value: Json, expected: Option<Json>| {
        let transform = format!("io.confluent.connect.transforms.{name}");
        let case = json!({"transform": transform, "config": config, "key": "k", "value": value, "headers": {"h": "x"}});
        let found = outcome(&case).ok().map(|all| json!([all["topic"], all["key"], all["value"]]));
        assert_eq!(found, expected, "{name} {config} {value}");
    };
    let (row, dropped) = (json!({"a": {"b": "c"}, "at": 86_400_000}), Some(json!([null, null, null])));
    let kept = |topic: &str| Some(json!([topic, "k", row]));
    check("Drop$Key", json!({}), row.clone(), Some(json!(["t", null, row])));
    check("ExtractTopic$Key", json!({}), row.clone(), kept("k"));
    check("ExtractTopic$Header", json!({"field": "h"}), row.clone(), kept("x"));
    check(
        "ExtractTopic$Value",
        json!({"field": "$.a.b", "field.format": "JSON_PATH"}),
        row.clone(),
        kept("c"),
    );
    check(
        "ExtractTopic$Value",
        json!({"field": "b", "skip.missing.or.null": "true"}),
        row.clone(),
        kept("t"),
    );
    check("ExtractTopic$Value", json!({"field": "b"}), row.clone(), None);
    check(
        "MessageTimestampRouter",
        json!({"message.timestamp.keys": "ts,at"}),
        row.clone(),
        kept("t-1970.01.02"),
    );
    check("TombstoneHandler", json!({}), Json::Null, dropped.clone());
    check("TombstoneHandler", json!({"behavior": "fail"}), Json::Null, None);
    let filter = |kind: &str| json!({"filter.condition": "$.a[?(@.b == 'c')]", "filter.type": kind});
    check("Filter$Value", filter("include"), row.clone(), kept("t"));
    check("Filter$Value", filter("exclude"), row.clone(), dropped);
    check("Filter$Value", filter("include"), json!({}), None);
}

#[test]
fn common_transforms_add_fields_and_change_case() {
    let run = |name: &str, config: Json, value: &Json| {
        let transform = format!("com.github.jcustenborder.kafka.connect.transform.common.{name}");
        let schemas = value.get("schema").is_some();
        outcome(
            &json!({"transform": transform, "config": config, "topic": "ORDER_LINES", "value": value, "schemas": schemas}),
        )
    };
    let plain = json!({"order_id": 1, "ship_to": {"zip_code": "z"}});
    let inner = json!({"type": "struct", "field": "ship_to", "optional": true, "fields": [{"type": "string", "field": "zip_code"}]});
    let typed = json!({"schema": {"type": "struct", "fields": [{"type": "int32", "field": "order_id"}, inner]}, "payload": plain});
    let nested = |inner: &str| json!({"input.outer.field.name": "ship_to", "input.inner.field.name": inner, "output.field.name": "zip"});
    for value in [&plain, &typed] {
        let payload = |name: &str, config: Json| {
            let value = run(name, config, value).unwrap()["value"].take();
            value.get("payload").unwrap_or(&value).clone()
        };
        let camel = json!({"from": "LOWER_UNDERSCORE", "to": "LOWER_CAMEL"});
        assert_eq!(payload("ChangeCase$Value", camel), json!({"orderId": 1, "shipTo": {"zipCode": "z"}}));
        assert_eq!(payload("ExtractNestedField$Value", nested("zip_code"))["zip"], "z");
        assert!(run("ExtractNestedField$Value", nested("absent"), value).is_err());
        assert_eq!(payload("TopicNameToField$Value", json!({"field": "from"}))["from"], "ORDER_LINES");
        let before = jiff::Timestamp::now().as_millisecond();
        let stamped = payload("TimestampNowField$Value", json!({"fields": "order_id,at"}));
        assert!(
            stamped["at"].as_i64().unwrap() >= before && stamped["order_id"] == stamped["at"],
            "{stamped}"
        );
    }
    assert_eq!(
        run("TopicNameToField$Value", json!({"field": "f"}), &Json::Null).unwrap()["value"],
        Json::Null
    );
    let upper = json!({"from": "LOWER_CAMEL", "to": "UPPER_UNDERSCORE"});
    assert_eq!(
        run("ChangeCase$Value", upper.clone(), &json!({"userID": 1})).unwrap()["value"],
        json!({"USER_I_D": 1})
    );
    assert!(run("ChangeCase$Value", upper, &json!({"aB": 1, "a_b": 2})).is_err());
    for (to, topic) in
        [("LOWER_HYPHEN", "order-lines"), ("UPPER_CAMEL", "OrderLines"), ("LOWER_CAMEL", "orderLines")]
    {
        assert_eq!(
            run("ChangeTopicCase", json!({"from": "UPPER_UNDERSCORE", "to": to}), &plain).unwrap()["topic"],
            topic
        );
    }
}

#[test]
fn common_transforms_set_the_timestamp() {
    let timestamp = |name: &str, at: crate::Value| {
        let config = Properties::from([("field.name".to_owned(), "at".to_owned())]);
        let record =
            ConnectRecord::new("t", crate::SchemaAndValue::schemaless(crate::Value::map([("at", at)])));
        let changed = TransformPlugin::find(name).unwrap().make(&config)?.apply(record, None)?;
        Ok::<_, Error>(changed.unwrap().timestamp.unwrap())
    };
    assert_eq!(timestamp("ExtractTimestamp$Value", 7_i64.into()), Ok(7));
    assert!(timestamp("ExtractTimestamp$Value", "7".into()).is_err());
    assert!(timestamp("TimestampNow", 7_i64.into()).unwrap() > 1_700_000_000_000);
}

#[test]
fn a_binary_header_is_read_as_text() {
    let header = make("SimpleHeaderConverter", &Properties::new()).unwrap();
    assert_eq!(header.read("t", Some(&Bytes::from_static(b"a\xff"))).unwrap().value, "a\u{fffd}".into());
}

#[test]
fn a_timestamp_converter_for_numbers_reads_their_iso_text() {
    let config = json!({"target.type": "Timestamp", "unix.precision": "microseconds"});
    for value in [json!(45_000_844), json!("1970-01-01T00:00:45.000844Z"), json!("1970-01-01T00:00:45Z")] {
        let case = json!({"transform": "org.apache.kafka.connect.transforms.TimestampConverter$Value", "config": config, "value": value});
        assert_eq!(outcome(&case).unwrap()["value"], 45_000, "{value}");
    }
}

#[test]
fn only_a_built_in_transform_is_known_to_keep_the_topic() {
    for (class, setting, expected) in [
        ("TimestampConverter$Value", "target.type", false),
        ("io.debezium.transforms.ExtractNewRecordState", "add.fields", false),
        ("io.debezium.transforms.ExtractNewRecordState", "route.by.field", true),
        ("RegexRouter", "regex", true),
        ("com.example.Tenants", "field", true),
    ] {
        let properties = Properties::from([
            ("transforms".to_owned(), "one".to_owned()),
            ("transforms.one.type".to_owned(), class.to_owned()),
            (format!("transforms.one.{setting}"), "string".to_owned()),
        ]);
        assert_eq!(super::may_route(&properties), expected, "{class} {setting}");
    }
}
