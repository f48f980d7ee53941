//! Round trips of requests and responses through their short form.

use protocol::json::{bytes_to_json, json_to_bytes};
use serde_json::{Map, Value};
use wire::output::Output;
use wire::reader::Reader;

use super::{Definition, Form, fill, show};
use crate::names::{Names, Own};
use crate::notation::{fields, read_fields};

fn own() -> Own {
    Own {
        client: "one".to_owned(),
        member_id: "m".to_owned(),
        epoch: 7,
        producer_id: 1000,
        producer_epoch: 0,
    }
}

/// Expands a request, encodes and decodes it, and converts it back to the short form.
#[test]
fn a_request_keeps_what_it_says() {
    let check = |api: &str, version: i16, usual: &str, said: &str, expect: &str| {
        let schema = Definition::find(api).unwrap().request;
        let mut names = Names::default();
        names.bind_topic("t", base::uuid::Uuid::from_u128(1 << 100));
        let [said, usual] = [said, usual].map(|text| read_fields(text).unwrap());
        let whole = fill(schema, version, &said, &usual, (&names, &own())).unwrap();
        let mut out = Output::new();
        json_to_bytes(schema, version, &whole, &mut out).unwrap();
        let read = bytes_to_json(schema, version, &mut Reader::new(out.to_bytes().unwrap())).unwrap();
        assert_eq!(read, whole);
        assert_eq!(fields(&show(schema, version, &whole, &mut names).fields), expect);
    };
    check(
        "Heartbeat",
        4,
        "memberId: $me, generationId: $epoch",
        "groupId: g",
        "groupId: g, generationId: 7, memberId: m",
    );
    check("Heartbeat", 4, "memberId: $me", "memberId: other", "memberId: other");
    check("Heartbeat", 2, "groupInstanceId: i", "", "");
    let protocols = "protocols: {range: {topics: [t]}, other: text, third: {base64: AAAA}}";
    check("JoinGroup", 9, "", protocols, protocols);
    let old = "protocols: {range: {topics: [t], version: 1}}";
    check("JoinGroup", 0, "", old, old);
    for version in [9, 10] {
        check(
            "OffsetCommit",
            version,
            "",
            "topics: {t: {0: {committedOffset: 5}}}",
            "topics: {t: {0: {committedOffset: 5}}}",
        );
    }
    check("SyncGroup", 5, "", "assignments: {$me: A}", "assignments: {m: A}");
}

#[test]
fn an_answer_is_short() {
    let check = |api: &str, version: i16, json: &str, expect: (Option<&str>, &str)| {
        let schema = Definition::find(api).unwrap().response;
        let whole: Value = serde_json::from_str(json).unwrap();
        let Form { error, fields: shown } = show(schema, version, &whole, &mut Names::default());
        assert_eq!((error.as_deref(), fields(&shown).as_str()), expect);
    };
    check("Heartbeat", 4, r#"{"throttleTimeMs":0,"errorCode":0}"#, (Some("ok"), ""));
    check("Heartbeat", 4, r#"{"throttleTimeMs":0,"errorCode":25}"#, (Some("UNKNOWN_MEMBER_ID"), ""));
    let partitions = r#"{"throttleTimeMs":0,"topics":[{"name":"t","partitions":[{"partitionIndex":1,"errorCode":0},{"partitionIndex":0,"errorCode":3}]}]}"#;
    check("OffsetCommit", 8, partitions, (None, "topics: {t: {1: ok, 0: UNKNOWN_TOPIC_OR_PARTITION}}"));
}

#[test]
fn a_field_that_there_is_not_is_an_error() {
    let schema = Definition::find("Heartbeat").unwrap().request;
    for (version, said) in
        [(2, "groupInstanceId: i"), (4, "member: a"), (4, "generationId: x"), (4, "memberId: [a]")]
    {
        let said = read_fields(said).unwrap();
        assert!(fill(schema, version, &said, &Map::new(), (&Names::default(), &own())).is_err(), "{said:?}");
    }
}
