//! The command line writes what it means or warns, and its figures are true.

use std::io::Write;
use std::process::{Command, Stdio};

use client::{Producer, Record};
use operations::time::now_ms;
use serde_json::{Value, json};
use testkit::ottla_path;

use super::{Platform, request, until};

/// Runs shell lines against a node. It collects the failed checks, so that one run shows all of them.
pub(crate) struct Shell {
    platform: Platform,
    producer: Producer,
    failures: std::cell::RefCell<Vec<String>>,
}

impl Shell {
    pub(crate) async fn start(settings: &[&str]) -> Self {
        let platform = Platform::start(settings).await;
        let producer = Producer::builder(&platform.kafka).build().await.unwrap();
        let shell = Self { platform, producer, failures: Default::default() };
        let Platform { kafka, registry, connect, sql, .. } = &shell.platform;
        shell.run(&format!("ottla profile set own -b {kafka} --registry-url {registry} --connect-url {connect} --sql-url {sql}; ottla profile use own"));
        shell
    }

    /// Checks whether a script succeeds, and its output with its messages.
    pub(crate) fn check(&self, script: &str, succeeds: bool, test: impl Fn(&str) -> bool) {
        let (folder, mut command) = (self.platform.folder.path(), Command::new("bash"));
        command
            .current_dir(folder)
            .env("XDG_CONFIG_HOME", folder)
            .env("OTTLA", ottla_path())
            .env("BROKER", &self.platform.kafka);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        writeln!(
            child.stdin.take().unwrap(),
            "set -eo pipefail; ottla() {{ timeout 120 \"$OTTLA\" \"$@\"; }}; {{ {script}\n}} 2>&1"
        )
        .unwrap();
        let done = child.wait_with_output().unwrap();
        let text = String::from_utf8_lossy(&done.stdout);
        if done.status.success() != succeeds || !test(text.trim()) {
            self.failures.borrow_mut().push(format!("$ {script}\n{}: {text:.600}", done.status));
        }
    }

    pub(crate) fn run(&self, script: &str) {
        self.says(script, "");
    }

    pub(crate) fn says(&self, script: &str, part: &str) {
        self.check(script, true, |text| text.contains(part));
    }

    pub(crate) fn prints(&self, script: &str, all: &str) {
        self.check(script, true, |text| text == all);
    }

    pub(crate) fn refuses(&self, script: &str, part: &str) {
        self.check(script, false, |text| text.contains(part));
    }

    pub(crate) async fn send(&self, record: Record) {
        self.producer.send(record).await.unwrap().await.unwrap();
    }

    /// Registers a schema, and returns what its records start with.
    pub(crate) async fn register(&self, subject: &str, body: Value) -> Vec<u8> {
        let (status, body) =
            request("POST", &format!("{}/subjects/{subject}/versions", self.platform.registry), &[], body)
                .await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str::<Value>(&body).unwrap()["id"].as_u64().unwrap().to_be_bytes()[3..].to_vec()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let failures = self.failures.take();
        println!("{}", failures.join("\n"));
        assert!(std::thread::panicking() || failures.is_empty(), "{} checks failed", failures.len());
    }
}

pub(crate) fn avro(name: &str, fields: Value) -> Value {
    let fields: Value =
        fields.as_object().unwrap().iter().map(|(name, kind)| json!({"name": name, "type": kind})).collect();
    json!({"schema": json!({"type": "record", "name": name, "fields": fields}).to_string()})
}

const SHIPMENTS: &str =
    r#"syntax = "proto3"; message Address { string city = 1; } message Shipment { int32 id = 1; }"#;

#[tokio::test]
async fn every_encoding_survives_consume_and_produce_and_an_export() {
    testkit::long_test!(Tools);
    let [a, b] = [Platform::start(&[]).await, Platform::start(&[]).await];
    let arguments = [ottla_path(), &a.kafka, &a.registry, &b.kafka, &b.registry];
    let Some(output) = testkit::compat("clients/schemas/round-trip", &arguments) else { return };
    assert!(output.contains("46 topics"), "{output}");
}

#[tokio::test]
async fn a_write_is_encoded_like_the_topics_records() {
    let shell = Shell::start(&[]).await;
    shell.run("ottla topic create ships notes named prices doubles; ottla topic create keys -p 5 -c cleanup.policy=compact");
    let id = shell.register("ships-value", json!({"schemaType": "PROTOBUF", "schema": SHIPMENTS})).await;
    shell.says("ottla produce ships {} --dry-run", "--message");
    shell.send(Record::new("ships").value([&id[..], &[2, 2, 8, 7]].concat())).await;
    shell.run("ottla consume ships | ottla produce ships; ottla produce ships {}; ottla produce ships {} --message Address");
    shell.prints("ottla consume ships --value-format hex | cut -c11-", "02020807\n02020807\n0202\n00");

    shell.register("notes-value", avro("Note", json!({"s": ["null", "string"]}))).await;
    shell.says(r#"ottla produce notes '{"s":{"string":"x"}}'; ottla consume notes"#, r#"{"s":"x"}"#);
    shell.refuses(r#"ottla produce notes '{"s":{"a":1}}'"#, "not a single value");

    // Not the partition that Java's hash gives.
    let key = 7_i32.to_be_bytes();
    let partition = (client::producer::partition_of_key(&key, 5).0 + 1) % 5;
    shell.send(Record::new("keys").key(key.to_vec()).value("v").partition(partition)).await;
    shell.run("seq -f %g:v 8 900 | ottla produce keys -K: --partitioner murmur2");
    shell.run(
        "ottla produce keys --key 7 --tombstone; ottla produce keys --key 7 --tombstone --key-format integer",
    );
    shell.prints(
        &format!("ottla consume keys -p {partition} --key 00000007 --key-format hex"),
        "v\nnull\nnull",
    );
    shell.says("ottla produce keys v --key seven --dry-run", "--key-format");
    shell.says("ottla consume keys --key 7 --last 1 | ottla produce keys --key 7 --dry-run", "tombstone");
    shell.prints("ottla consume keys --where 'ROWKEY > 6' -n 1", "v");

    let id = shell.register("Named", avro("Named", json!({"id": "int"}))).await;
    shell.send(Record::new("named").value([&id[..], &[0xa0, 0x9c, 1]].concat())).await;
    shell.prints("ottla consume named", r#"{"id":10000}"#);
    shell.says(r#"ottla produce named '{"id":5}'; ottla consume named --value-format hex"#, "00000000030a");
    shell.says(
        r#"ottla produce named '{"s":"y"}' --subject notes-value; ottla consume named"#,
        r#"{"s":"y"}"#,
    );

    shell.register("prices-value", avro("Price", json!({"zip": "string", "price": "string"}))).await;
    shell.run("printf 'zip;price\n24103;19,90\n' > p.csv; ottla produce prices --file p.csv");
    shell.prints("ottla consume prices", r#"{"zip":"24103","price":"19,90"}"#);

    shell.send(Record::new("doubles").value(19.99_f64.to_be_bytes().to_vec())).await;
    shell.prints("ottla consume doubles --value-format double", "19.99");
    shell.says("ottla produce doubles 20", "--value-format");
}

#[tokio::test]
async fn an_old_record_keeps_its_type_its_partition_and_its_order() {
    testkit::long_test!(Tools);
    let shell = Shell::start(&[]).await;
    shell.run("ottla topic create events bare prices; ottla topic create grown -p 2; ottla topic create merged -p 7");
    let schema = r#"syntax = "proto3"; message Created { int32 id = 1; } message Deleted { int32 id = 1; int32 why = 2; }"#;
    shell.register("events-value", json!({"schemaType": "PROTOBUF", "schema": schema})).await;
    shell.says(r#"ottla produce events '{"why":77}'; ottla sql --dialect standard -e 'SELECT * FROM events' --output csv"#, "0,77");
    shell.run(r#"seq -f '{"id":%g}' 120 | ottla produce events --message Created; ottla consume events -n 1 -o json | sed 's/,"why":77//' | ottla produce events -f -"#);
    shell.says("ottla consume events --last 1 -o json", r#""value_type":"Deleted""#);

    shell.run("seq -f k%g:old 600 | ottla produce grown -K:; ottla topic partitions grown 5");
    shell.run(r#"ottla consume grown -k k1 -o json | sed 's/"old"/null/' | ottla produce grown -f -"#);
    shell.prints("ottla consume grown -k k1 -o json | cut -d, -f2 | uniq | wc -l", "1");
    shell.prints("for k in k2 k3 k4; do ottla produce grown old -k $k &> said; ottla consume grown -k $k -o json; done | cut -d, -f2,5 | uniq | wc -l", "3");
    shell.run("seq -f k%g:new 600 | ottla produce grown -K: --partitioner murmur2");
    shell.says("ottla topic replay grown --to merged --yes --dry-run", "out of order");
    shell.run("ottla consume grown --export | ottla produce merged -f -");
    shell.prints("ottla consume merged -K: | tac | sort -sut: -k1,1 | grep -c new", "600");

    shell.send(Record::new("bare").value(&b"\x08\x01\x22\x01x"[..])).await;
    std::fs::write(shell.platform.path("s.proto"), schema).unwrap();
    shell.run(
        "as='bare --proto s.proto --message Created'; ottla consume $as | sed s/:1/:2/ | ottla produce $as",
    );
    shell.prints("ottla consume bare --last 1", "0802220178");

    let price = json!({"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2});
    shell
        .register(
            "prices-value",
            avro("P", json!({"p": price, "f": "float", "headers": {"type": "map", "values": "string"}})),
        )
        .await;
    shell.says("ottla topic replay bare --to prices --yes --dry-run", "may not read it");
    shell.refuses(r#"ottla produce prices '{"p":"19,90","f":1,"headers":{}}'"#, "the field p");
    shell.refuses(r#"ottla produce prices '{"p":1,"f":16777217,"headers":{}}'"#, "the field f");
    shell.run(r#"ottla produce prices '{"p":123456789012345678.01,"f":1,"headers":{"day":"2026-03-01"}}'"#);
    shell.says("ottla topic replay events --to prices --yes --dry-run", "may not read it");
    shell.prints(
        r#"ottla consume prices -w "p > 123456789012345678.0 AND headers->day = '2026-03-01'" | wc -l"#,
        "1",
    );
    for condition in ["headers->day > '2026-3-1'", "f = 'one' AND missing IS NULL", "headers = 'a'"] {
        shell.refuses(&format!("ottla consume prices -w \"{condition}\""), "could not be tested");
    }
}

#[tokio::test]
async fn a_search_sees_times_text_and_binary_records() {
    testkit::long_test!(Tools);
    let shell = Shell::start(&[]).await;
    shell.run("ottla topic create paid mail bare");
    let time = |unit: &str| json!({"type": "long", "logicalType": format!("timestamp-{unit}")});
    shell
        .register("paid-value", avro("Paid", json!({"paidAt": time("millis"), "exact": time("micros")})))
        .await;
    shell.run(r#"for m in 57 58 59; do echo '{"paidAt":"2026-12-26T10:'$m':00Z","exact":'$m'}'; done | ottla produce paid"#);
    for (condition, count) in [
        ("paidAt >= '2026-12-26T10:59:00Z'", "1"),
        ("paidAt > '2026-12-26 10:58:00'", "1"),
        ("paidAt IN ('2026-12-26T11:58+01:00', '2026-12-26')", "1"),
        ("exact BETWEEN '1970-01-01' AND '1970-01-01 00:00:00.000058'", "2"),
        ("ROWTIME > '2020-12-26T15:00:00' AND ROWOFFSET == 1", "1"),
    ] {
        shell.prints(&format!("ottla consume paid --where \"{condition}\" | wc -l"), count);
    }
    shell.says(
        r#"ottla produce paid '{"paidAt":0,"exact":"2026-03-01T10:30:00.000001Z"}'; ottla consume paid"#,
        r#""2026-03-01T10:30:00.000001Z""#,
    );

    shell.run(r#"ottla produce mail '{"to":"M\u00fcller"}'; ottla produce mail second --key MÜLLER; ottla produce mail third -H to:müller; ottla produce mail last"#);
    shell.prints("ottla consume mail paid --grep müller --from -15m | wc -l", "3");
    shell.prints("ottla topic consume mail --offset -2", "third\nlast");
    shell.prints("ottla consume mail --where \"ROWVALUE ILIKE 'SEC%'\"", "second");
    shell.says("ottla profile set short -b localhost; ottla profile list", "localhost:9092");

    shell.send(Record::new("bare").value(vec![8, 7])).await;
    std::fs::write(shell.platform.path("s.proto"), SHIPMENTS).unwrap();
    shell.refuses("ottla consume bare --proto s.proto", "Address, Shipment");
    shell.prints("ottla consume bare --proto s.proto --message Shipment", r#"{"id":7}"#);
    shell.run("ottla group reset readers --topic mail --to 3 --yes");
    shell.says("ottla consume __consumer_offsets --where \"ROWKEY->topic = 'mail'\"", r#"{"offset":3,"#);
}

#[tokio::test]
async fn an_import_or_replay_is_checked_before_its_first_record() {
    testkit::long_test!(Tools);
    let (shell, other) = (Shell::start(&[]).await, Shell::start(&[]).await);
    shell.run("ottla topic create old -p 3 -c retention.ms=-1; ottla topic create wide -p 6; ottla topic create new t dlt orders");
    for key in 0..12 {
        shell
            .send(Record::new("old").key(format!("k{key}")).value("v").timestamp(now_ms() - 10 * 86_400_000))
            .await;
    }
    shell.says(
        "ottla consume old --export > old.jsonl; ottla produce new --file old.jsonl --dry-run",
        "--timestamps",
    );
    shell.run("ottla produce wide --file old.jsonl --timestamps now; ottla consume old -K: | ottla produce wide -K:");
    shell.prints("ottla consume wide --from 1h -o json | cut -d, -f2,5 | sort | uniq -d | wc -l", "12");

    shell.refuses("printf '1\n2\n%1500000s\n4\n' 3 > big.txt; ottla produce t --file big.txt", "line 3");
    shell.says(
        "printf 'zip,rate\n\"12345\",1e-05\n' | tee t.csv | ottla produce t --file - --dry-run",
        "--file-type",
    );
    shell.refuses("printf '1\nx\n' | ottla produce t --value-format json", "line 2");
    shell.says(
        "ottla produce t --file t.csv --column-type zip=text,rate=number --dry-run",
        r#"{"zip":"12345","rate":1e-05}"#,
    );
    shell.says("ottla topic replay old --to t --dry-run", "Send 12 records");
    shell.prints("ottla consume t", "");

    let letter = Record::new("dlt")
        .value("again")
        .header("kafka_original-topic", "wide")
        .header("kafka_original-partition", vec![0, 0, 0, 4]);
    shell.send(letter.header("kafka_original-topic", "wide-retry")).await;
    shell.says(
        "ottla topic replay dlt --yes; ottla consume wide -p 4 --last 1 -o json",
        r#""value":"4","format":"int32""#,
    );
    shell.refuses("ottla produce dlt stray; ottla topic replay dlt --yes", "offset 1");
    shell.prints("ottla consume wide | grep -c again", "1");

    // The referenced schema gets another version in the other registry.
    shell.register("money", avro("Money", json!({"cents": "long"}))).await;
    other.register("money", avro("Money", json!({"cents": "int"}))).await;
    let mut order = avro("Order", json!({"total": "Money"}));
    order["references"] = json!([{"name": "Money", "subject": "money", "version": 1}]);
    shell.register("orders-value", order).await;
    let (value, file) = (r#"{"total":{"cents":9007199254740993}}"#, other.platform.path("o.jsonl"));
    shell.run(&format!(
        "ottla produce orders '{value}'; ottla consume orders --export > '{}'",
        file.display()
    ));
    other.run("ottla topic create copy");
    other.refuses("ottla produce copy --file o.jsonl", "subject money lacks");
    other.says("ottla produce copy --file o.jsonl --add-versions --dry-run", value);
    other.check(
        "ottla produce copy --file o.jsonl --add-versions --dry-run &> shown; ottla schema list",
        true,
        |text| !text.contains("copy"),
    );
    other.says(
        "ottla produce copy --file o.jsonl --add-versions; ottla schema get copy-value; ottla consume copy",
        value,
    );
    shell.says("ottla topic replay old --to orders --yes", "may not read it");
}

#[tokio::test]
async fn deletions_are_counted_first_and_lag_says_what_it_cannot_know() {
    testkit::long_test!(Tools);
    let address = format!("127.0.0.1:{}", testkit::free_port());
    let shell = Shell::start(&[&format!("ottla.http.address={address}")]).await;
    shell.run("ottla topic create t -p 2; seq 100 | ottla produce t -p 0; seq 30 | ottla produce t -p 1; ottla group reset g -t t:0 --to 10 -y");
    shell.says("ottla group list", "up to 30 more");
    shell.says("ottla topic list", "at most 120");
    shell.says("ottla topic create week -c retention.ms=7d; ottla topic config week", "7 days");
    shell.says("ottla topic config t retention.ms=7 --dry-run", "130 of 130 records");
    shell.says("ottla topic config t cleanup.policy=compact --dry-run", "compaction");
    shell.says("ottla topic config t retention.ms=1d --reset cleanup.policy", "to 1 day");
    shell.says("ottla topic delete t --dry-run --yes; ottla group delete g --dry-run --yes; ottla topic truncate t --dry-run --yes", "about 130 records");
    shell.says("ottla topic truncate t -p 0 --yes; ottla group describe g", "90 records were deleted");
    shell.says("ottla group list -o json", r#""lag": 0,"#);
    let metrics = request("GET", &format!("http://{address}/metrics"), &[], Value::Null).await.1;
    for (name, value) in [("lag", 0), ("deleted_unread", 90)] {
        assert!(
            metrics.contains(&format!(
                "ottla_group_{name}_records{{group=\"g\",topic=\"t\",partition=\"0\"}} {value}"
            )),
            "{name}"
        );
    }

    shell.platform.connector("out", json!({"connector.class": "FileStreamSink", "file": "out", "topics": "t", "value.converter": "StringConverter"})).await;
    until(30, async || shell.platform.read("out").lines().count()).await;
    shell.run("ottla connector stop out; for _ in {1..300}; do ottla connector offsets out | grep :30 && exit; sleep 0.2; done; false");
    shell.prints("ottla connector reset out --yes > reset; ottla connector offsets out -o json", "[]");
}

#[tokio::test]
async fn json_and_text_keep_the_conventions_of_their_topic() {
    testkit::long_test!(Tools);
    let shell = Shell::start(&[]).await;
    shell.run("ottla topic create json wrapped latin; ottla topic create placed copy -p 4");
    shell.run(r#"ottla produce json -k '{"id": 1, "in": "\u00fc"}' '{"zip":"01067","n":1}'"#);
    shell.run(r#"ottla produce json -k '{"id": 2, "in": "a"}' '{"text":"a\tb"}'"#);
    for key in [r#"{"id":3,"in":"a"}"#, r#"{"in": "a", "id": 3}"#, r#"{"id": 1, "in": "ü"}"#] {
        shell.says(&format!("ottla produce json -k '{key}' --tombstone --dry-run"), "spells them");
    }
    shell.says("ottla consume json -o json | tr -d ' ' | ottla produce json -f - --dry-run", "spells them");
    shell.run(r#"ottla produce json -k '{"id":3,"in":"a"}' {} --key-format json"#);
    shell.says("ottla produce json '{zip:1' --dry-run", "look like json");
    shell.says("printf 'zip,n\n24103,2' > a.csv; ottla produce json -f a.csv", "Wrote");
    shell.prints("ottla consume json --last 1", r#"{"zip":"24103","n":2}"#);
    shell.says("printf 'zip,n\n1,007' > a.csv; ottla produce json -f a.csv", "--column-type");
    shell.says("ottla consume json --grep 'a\tb'", "text");
    shell.run(r#"for n in 1 2; do ottla produce wrapped '{"schema":null,"payload":1}'; done"#);
    shell.says("ottla produce wrapped {}", "schema and payload");

    shell.run("seq -f k%g:v 3 | ottla produce latin -K:");
    shell.send(Record::new("latin").key(&b"K\xf6ln"[..]).value("v")).await;
    shell.says("ottla consume latin -K:", "are binary");
    shell.says("ottla consume latin -K: --key-format text", "not UTF-8");
    shell.says("ottla consume latin --key-format text -o json", "4bf66c6e");
    shell.prints("ottla consume latin --grep KÖLN", "v");

    shell.run("for p in 0 1 2 3; do seq -f $p%g:v 9 | ottla produce placed -K: -p $p; done");
    shell.run("ottla consume placed -o json | ottla produce copy -f -; diff <(ottla consume placed -p 1 -K:) <(ottla consume copy -p 1 -K:)");
}

#[tokio::test]
async fn input_with_two_readings_gets_a_warning() {
    testkit::long_test!(Tools);
    let shell = Shell::start(&[]).await;
    shell.run("ottla topic create t h");
    let import = |text: &str, flags: &str| format!("printf '{text}' | ottla produce t --dry-run {flags}");
    let csv = "-f - --file-type csv";
    for (text, flags, cause) in [
        ("ann,2024-01-01\nbo,2024-01-02", csv, "looks like data"),
        ("ann,5\nbo,6", csv, "looks like data"),
        ("id,a|b\n1,c|d", csv, "--separator"),
        ("name\nDoe, J\nRoe, K\nPoe, L", csv, "--header-row"),
        ("id,n\na,1\nid,n\nb,2", csv, "line 3 repeats"),
        ("a", "-f - --sheet x", "workbook"),
        ("{\"a\":1}\n{\"a\":", "-f -", "invalid JSON"),
        ("{\n\"a\":1,\n}", "", "each line is a record"),
        (r#"{"topic":"a","partition":0,"offset":1,"ts":1,"payload":"v"}"#, "", "kcat"),
    ] {
        shell.says(&import(text, flags), cause);
    }
    for (text, flags, result) in [
        ("ann,5\nbo,6", "-f - --header-row 1", r#"{"ann":"bo","5":6}"#),
        ("city,2024\nKiel,6", csv, r#""2024":6"#),
        (",a,b\n,1,2", csv, r#"{"a":1,"b":2}"#),
        ("id,n\na,1\nTotal,1", csv, "like a total"),
        ("id,n\n,1", "-f - --separator , --key-field id", "have no key"),
        ("a\\rb\n", "-f -", "Write 1 record to"),
    ] {
        shell.says(&import(text, flags), result);
    }
    for value in ["a.csv", "@a.csv", "-"] {
        shell.says(&format!("touch a.csv; ottla produce t {value}"), "--file");
    }
    shell.says(
        "ottla produce h v -H 'url:http://a/?b=c' -H sig:YQ==; ottla consume h --export",
        r#"[["url","http://a/?b=c"],["sig","YQ=="]]"#,
    );
}

#[tokio::test]
async fn a_copy_respects_the_schemas_of_its_target() {
    testkit::long_test!(Tools);
    let shell = Shell::start(&[]).await;
    shell.run("ottla topic create orders users named newer bare bytes times");
    shell.register("orders-value", avro("Order", json!({"id": "long"}))).await;
    shell.register("users-value", avro("User", json!({"name": "string"}))).await;
    shell.register("newer-value", avro("Order", json!({"id": "long", "note": "string"}))).await;
    shell.register("named-Order", avro("Order", json!({"id": "long"}))).await;
    shell
        .run(r#"ottla produce orders '{"id":1}'; ottla consume orders --export | ottla produce orders -f -"#);
    shell.says("ottla topic replay orders --to users --yes", "avro User");
    shell.run("ottla topic replay orders --to newer --yes");
    shell.says(r#"ottla produce named '{"id":1}'"#, "named-Order");
    shell.says("ottla consume orders --export | ottla produce newer -f -", "--add-versions");
    shell.says("ottla schema get newer-value", "note");
    shell.says("ottla consume orders --export | tail -1 | ottla produce newer -f -", "without their schemas");
    shell.prints("ottla consume newer | uniq -c", r#"5 {"id":1}"#);
    let broker_only = testkit::Cluster::standalone(&["ottla.services=none"]).started();
    let there = format!("orders -b {}", broker_only.servers());
    shell.says(
        &format!("ottla consume orders --export | ottla produce {there} -f -"),
        "keep their schema ids",
    );
    shell.says(&format!("ottla consume {there} --export | ottla produce bare -f -"), "without their schemas");
    shell.prints("ottla consume bare | uniq -c", r#"2 {"id":1}"#);
    shell.says(&format!("ottla produce {there} {{}}"), "--registry-url");
    shell.says("ottla schema get users-value > a.avsc; ottla schema check user-value a.avsc", "no versions");

    let price = json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2});
    shell.register("bytes-value", avro("B", json!({"b": "bytes", "p": price}))).await;
    shell.says(r#"ottla produce bytes '{"b":"test","p":"1"}'"#, "--avro-json");
    shell.says(
        r#"ottla produce bytes '{"b":"test","p":"1"}' --avro-json; ottla consume bytes"#,
        r#"{"b":"dGVzdA==","p":0.49}"#,
    );

    let time = |unit: &str| json!(["null", {"type": "long", "logicalType": format!("timestamp-{unit}")}]);
    shell.register("times-value", avro("T", json!({"a": time("millis"), "b": time("micros")}))).await;
    let import = |row: &str| format!("printf 'a,b\n{row}' | ottla produce times -f - --separator ,");
    shell.run(&import("1772361000000,1772361000000000\n2026-03-01,2026-03-01"));
    for row in ["46023,", "1772361000,", ",1772361000000"] {
        shell.says(&import(row), "before 1973");
    }
}

#[tokio::test]
async fn a_doubtful_filter_or_an_impossible_change_is_reported() {
    testkit::long_test!(Tools);
    let shell = Shell::start(&[]).await;
    shell.run("ottla topic create t out dead tx; ottla topic create c docker-connect-offsets -c cleanup.policy=compact");
    shell.run(r#"printf '%s\n' '2:{"n":2}' '3:{"n":"3"}' | ottla produce t -K:"#);
    shell.run("ottla produce dead v -H __connect.errors.topic=t -H kafka_dlt-original-topic=out");
    shell.says("ottla produce docker-connect-offsets v -k k", "is internal");
    shell.says("ottla consume t -w 'typo IS NULL'", "field typo");
    shell.run(r#""$OTTLA" consume t -f -w 'n > 1' &> said & trap "kill $!" EXIT; timeout 60 sh -c 'until grep -s tested said; do sleep 0.1; done'"#);
    for (command, cause) in [
        ("topic replay t --to out -y --from @1972361000", "milliseconds"),
        ("group reset g -t t -y --to @1972361000", "milliseconds"),
        ("consume t -w 'ROWTIME > 1972361000'", "milliseconds"),
        ("consume t -w \"ROWKEY > '10'\"", "ordered as text"),
        ("topic delete docker-connect-offsets -y", "--internal"),
        ("topic config c retention.bytes=1.000MB", "unambiguous"),
        ("topic config t cleanup.policy=none --dry-run", "cleanup.policy"),
        ("topic config t retention.mss=1 --dry-run", "retention.mss"),
        ("topic partitions t 1 --dry-run", "only grow"),
        ("topic truncate c --dry-run", "cleanup.policy"),
        ("user delete nobody --dry-run", "does not exist"),
        ("acl delete nobody read --topic t --dry-run", "uthorizer"),
        ("acl create bob read --deny --topic 'pay*'", "prefixed"),
    ] {
        shell.refuses(&format!("ottla {command}"), cause);
    }
    shell.says("ottla topic replay dead --dry-run", "disagree");
    shell.says("ottla topic replay t --to out -y -w 'n > 1'", "again: 1.");
    shell.check(
        "ottla topic config t retention.ms=1d --reset segment.ms --dry-run > said; ottla topic describe t",
        true,
        |text| !text.contains("retention"),
    );

    let mut producer = Producer::builder(&shell.platform.kafka).transactional("tx").await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::new("tx").value("v")).await.unwrap().await.unwrap();
    transaction.commit().await.unwrap();
    shell.says(
        "ottla consume tx -f -n 1; ottla group reset done -t tx --to 1 -y; ottla group describe done",
        "transaction markers: 1.",
    );
}

#[tokio::test]
async fn sql_reports_values_that_it_cannot_read_exactly() {
    let shell = Shell::start(&[]).await;
    let schema = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; message M { uint64 u = 1; google.protobuf.Timestamp t = 2; }"#;
    shell.register("p-value", json!({"schemaType": "PROTOBUF", "schema": schema})).await;
    shell.run(r#"ottla topic create p mixed padded k; printf '%s\n' '{"u":18446744073709551615}' '{"t":"2024-01-01T00:00:00.000123Z"}' | ottla produce p
        printf '{"a":%s}\n' 9007199254740993 0.5 | ottla produce mixed; printf '{"a":%s}\n' {1..1001} '"007"' {1..1001} | ottla produce padded
        ottla produce k '{"rowkey":"+49"}' --key own"#);
    let sql =
        |query: &str| format!("ottla sql {} --dialect standard --execute '{query}'", shell.platform.sql);
    shell.says(&sql("SELECT u FROM p WHERE rowoffset = 0"), "read as negative at p-0 offset 0");
    shell.says(&sql("SELECT t FROM p WHERE rowoffset = 1"), "cut to milliseconds at p-0 offset 1");
    shell.refuses(&sql("SELECT max(a) FROM mixed"), "9007199254740993 has too many digits");
    shell.refuses(&sql("SELECT max(a) FROM padded"), "007");
    shell.says(&(sql("SELECT * FROM k") + " --output raw-csv"), "own,+49");
}

#[tokio::test]
async fn the_proxy_says_that_it_has_no_administration() {
    let proxy = format!("http://127.0.0.1:{}", testkit::free_port());
    let _platform = Platform::start(&[&format!("ottla.proxy.listeners={proxy}")]).await;
    let (status, body) = request("GET", &format!("{proxy}/v3/clusters/id/topics"), &[], Value::Null).await;
    assert!(status == 404 && body.contains("not implemented"), "{body}");
}

#[test]
fn the_default_node_is_quiet_and_every_command_has_help_and_a_profile() {
    let script = r#"
        expect() { local status=0; "${@:3}" > said 2>&1 || status=$?; [ $status = $1 ] && grep -qF -- "$2" said || { echo "FAILED ${*:3}: $status"; cat said; }; }
        unset XDG_CONFIG_HOME OTTLA_LOG; ottla > server.log 2>&1 &
        until grep -q '^Console ' server.log; do sleep 0.1; done
        expect 0 'my first record' bash -ec "$(grep '^  ottla ' server.log)"
        ottla kafka-console-consumer --topic hello --from-beginning --max-messages 1 --timeout-ms 60000 >> server.log 2>&1
        expect 1 0 grep -cE 'INFO|KIP-848|bootstrap-server' server.log
        for command in topic 'topic create' server registry sql; do expect 0 "ottla $command " ottla help $command; cp said help; expect 1 0 grep -c Servers: help; done
        expect 2 'did you mean topic' ottla topics
        expect 0 'logs | metrics' ottla --help
        ottla profile set prod -b 127.0.0.1:1 -X default.api.timeout.ms=200; ottla profile use prod
        expect 1 127.0.0.1:1 ottla status
        expect 1 --sql-url ottla sql --execute 'SHOW TOPICS;'
        expect 1 '127.0.0.1:1 accepts no connections' ottla schema list
        expect 0 healthy ottla status -b localhost
        expect 0 '"findings": [' ottla status -b localhost --all -o json
        grep '"code":' said | grep -v low_disk_space > codes || true; expect 1 0 grep -c . codes
        kill $!; wait $!; : > server.log; ottla server /dev/null >> server.log 2>&1 &
        expect 0 ottla.services timeout 60 sh -c 'until grep ottla.services server.log; do sleep 0.1; done'"#;
    let Some(output) = crate::manual::run_isolated(tempfile::tempdir().unwrap().path(), script) else {
        return;
    };
    assert!(!output.contains("FAILED"), "{output}");
}
