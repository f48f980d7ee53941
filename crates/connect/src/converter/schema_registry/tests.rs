use axum::Router;
use axum::http::StatusCode;
use axum::routing::{get, post};
use serde_json::json;

use super::*;
use crate::{Struct, Value};

/// A registry whose only schema, with id 1, is the latest of `known-value`. That subject accepts no other.
fn registry() -> Router {
    let schema = json!({"type": "record", "name": "Row", "fields": [{"name": "n", "type": "int"}]});
    let entry = json!({"id": 1, "schema": schema.to_string()}).to_string();
    let refusal = |status, code: u32| (status, json!({"error_code": code, "message": "refused"}).to_string());
    Router::new()
        .route("/schemas/ids/1", get(entry.clone()))
        .route("/subjects/known-value/versions/latest", get(entry))
        .route("/subjects/known-value/versions", post(refusal(StatusCode::CONFLICT, 409)))
        .route("/subjects/frozen-value/versions", post(refusal(StatusCode::UNPROCESSABLE_ENTITY, 42205)))
        .fallback(refusal(StatusCode::NOT_FOUND, 40403))
}

fn row(name: &str, schema: Schema, value: Value) -> SchemaAndValue {
    let schema: SchemaRef = Schema::structure([(name, schema)]).into();
    SchemaAndValue::new(schema.clone(), Struct::of(schema, vec![value]).unwrap())
}

#[test]
fn only_a_failure_that_no_change_of_the_registry_can_end_recurs() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    runtime.spawn(axum::serve(listener, registry()).into_future());
    let converter = |settings: &[(&str, &str)]| {
        let all = [&[("schema.registry.url", url.as_str())], settings].concat();
        let properties = all.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        crate::converter::make("AvroConverter", &properties).unwrap()
    };
    let read = |bytes: &'static [u8]| converter(&[]).read("known", Some(&bytes.into())).map(drop);
    let write = |settings: &[(&str, &str)], topic, data| converter(settings).write(topic, data).map(drop);
    let manual = ("auto.register.schemas", "false");
    let latest = [manual, ("use.latest.version", "true")];
    let number = row("n", Schema::int32(), 1.into());
    let null = row("n", Schema::int32().optional(), Value::Null);
    let list = row("n", Schema::array(Schema::int32()), Value::Array(Vec::new()));
    let invalid_name = row("a b", Schema::int32(), 1.into());

    read(b"\0\0\0\0\x01\x02").unwrap();
    write(&latest, "known", &number).unwrap();
    for (case, result, recurs) in [
        ("an unknown id", read(b"\0\0\0\0\x02\x02"), false),
        ("an unregistered schema", write(&[manual], "known", &number), false),
        ("an unknown use.schema.id", write(&[manual, ("use.schema.id", "2")], "known", &number), false),
        ("a subject without versions", write(&latest, "new", &number), false),
        ("an incompatible schema", write(&[], "known", &list), false),
        ("a read-only subject", write(&[], "frozen", &number), false),
        ("a type that the latest schema lacks", write(&latest, "known", &list), false),
        ("a value that the latest schema refuses", write(&latest, "known", &null), false),
        ("a record without an id", read(b"text"), true),
        ("a truncated record", read(b"\0\0\0\0\x01\x80"), true),
        ("an invalid field name", write(&[], "known", &invalid_name), true),
    ] {
        let error = result.expect_err(case);
        assert_eq!((error.kind(), error.recurs()), (ErrorKind::Data, recurs), "{case}: {error}");
    }
}
