//! Reading and administration on the command line.

mod introductions;

use std::process::{Command, Stdio};

use client::{Producer, Record};
use testkit::{Cluster, Process, eventually};

/// 2026-03-01T10:00:00Z.
const TEN_O_CLOCK: i64 = 1_772_359_200_000;
const MINUTE: i64 = 60_000;

/// A node, and a shell whose default profile names it.
struct Shell(Cluster);

#[derive(Debug)]
struct Outcome {
    is_success: bool,
    stdout: String,
    stderr: String,
}

impl Shell {
    fn start(services: &[&str]) -> Self {
        Self::with_settings(services, &[])
    }

    fn with_settings(services: &[&str], settings: &[&str]) -> Self {
        let mut cluster = Cluster::standalone(settings);
        if !services.is_empty() {
            cluster = cluster.with_services(services);
        }
        let mut flags = format!("-b {}", cluster.address(1));
        for name in services {
            flags += &format!(" --{name}-url {}", cluster.named_address(name));
        }
        let shell = Self(cluster.started());
        shell.run(&format!("ottla profile set test {flags}; ottla profile use test"));
        if services.contains(&"registry") {
            shell.awaits("ottla schema list", "NAME");
        }
        shell
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command.args(["-eo", "pipefail", "-c", script]).current_dir(self.0.path("")).stdin(Stdio::null());
        command.env("PATH", testkit::search_path()).env("XDG_CONFIG_HOME", self.0.path(""));
        command
    }

    fn try_run(&self, script: &str) -> Outcome {
        let output = self.command(script).output().unwrap();
        Outcome {
            is_success: output.status.success(),
            stdout: String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" "),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Returns the words of standard output, with one space between them.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.warns(script, "")
    }

    #[track_caller]
    fn warns(&self, script: &str, warning: &str) -> String {
        let outcome = self.try_run(script);
        assert!(outcome.is_success && outcome.stderr.contains(warning), "{script}: {outcome:?}");
        outcome.stdout
    }

    #[track_caller]
    fn prints(&self, script: &str, words: &str) {
        assert_eq!(self.run(script), words, "{script}");
    }

    #[track_caller]
    fn says(&self, script: &str, part: &str) {
        let words = self.run(script);
        assert!(words.contains(part), "{script}: {words}");
    }

    #[track_caller]
    fn awaits(&self, script: &str, part: &str) {
        eventually(script, || self.try_run(script), |outcome| outcome.stdout.contains(part));
    }

    #[track_caller]
    fn refuses(&self, script: &str, cause: &str) {
        let outcome = self.try_run(script);
        assert!(!outcome.is_success && outcome.stderr.contains(cause), "{script}: {outcome:?}");
    }

    async fn send(&self, records: impl IntoIterator<Item = Record>) {
        let producer = Producer::builder(self.0.servers()).build().await.unwrap();
        for record in records {
            producer.send(record).await.unwrap().await.unwrap();
        }
    }

    /// Creates the topic `clock`. It has the values 0 to 5, one for each minute from ten o'clock, in two partitions by turns.
    async fn create_clock(&self) {
        self.run("ottla topic create clock -p 2 -c retention.ms=-1");
        let record = |minute: i32| {
            let time = TEN_O_CLOCK + i64::from(minute) * MINUTE;
            Record::new("clock").partition(minute % 2).timestamp(time).value(minute.to_string())
        };
        self.send((0..6).map(record)).await;
    }
}

#[test]
fn a_group_commits_only_what_was_printed() {
    testkit::long_test!(Tools);
    let shell = Shell::start(&[]);
    shell.run("ottla topic create a b -p 3");
    shell.run("seq 1000 | sed 's/.*/&:&/' | ottla produce a -K:; seq 1001 1200 | ottla produce b");
    shell.run("ottla consume a b --group g -n 7 > read");
    shell.refuses("ottla consume a b --group g > /dev/full", "cannot write");
    shell.prints("exec 3> >(:); wait $!; ottla consume a b --group g >&3 || echo $?", "141");
    shell.says("ottla group describe g", "STATE Empty");
    shell.prints("ottla consume a b --group g --to 50 >> read; ottla consume a b --group g --to 50", "");
    shell.run("test $(wc -l < read) -le 300; ottla consume a b --group g >> read; sort -n read | diff - <(seq 1200)");
    shell.says("ottla group describe g", "STATE Empty MEMBERS 0 LAG 0");

    shell.run("seq 3 | ottla produce a -p 0; ottla topic truncate a -p 0 --before -1 --yes");
    assert_eq!(shell.warns("ottla consume a --group g", "before the group read them: 2."), "3");
    shell.refuses("ottla consume a --group g --grep 1", "cannot be used with");
    shell.refuses("ottla consume a --group g --from 5", "ottla group reset");
}

#[tokio::test]
async fn a_group_reads_past_aborted_transactions() {
    let shell = Shell::start(&[]);
    shell.run("ottla topic create t; ottla produce t first");
    let mut producer = Producer::builder(shell.0.servers()).transactional("writer").await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send(Record::new("t").value("aborted")).await.unwrap().await.unwrap();
    transaction.abort().await.unwrap();
    shell.awaits("ottla topic describe t", "RECORDS-ESTIMATE 3");
    shell.prints("ottla consume t --group g", "first");
    shell.says("ottla group describe g", "LAG 0");
}

#[test]
fn members_share_the_partitions_and_leave_on_a_signal() {
    testkit::long_test!(Tools);
    let shell = Shell::start(&[]);
    shell.run("ottla topic create t -p 2; ottla produce t first");
    let member = Process::spawn(&mut shell.command("exec ottla consume t --group g --follow"));
    member.await_log("first");
    assert_eq!(shell.warns("ottla consume t --group g", "other members of the group read: 1."), "");
    shell.refuses("ottla group delete-offsets g --topic t --yes", "subscribed");
    member.signal("-INT");
    assert_eq!(member.await_exit().code(), Some(130));
    shell.says("ottla group describe g", "STATE Empty MEMBERS 0 LAG 0");

    // The record is larger than the pipe, of which one byte is read.
    shell.run("ottla topic create large; printf %0900000d 0 | ottla produce large; mkfifo pipe");
    let blocked = Process::spawn(&mut shell.command("exec ottla consume large --group slow 1<> pipe"));
    shell.prints("timeout 120 head -c 1 pipe", "0");
    blocked.signal("-TERM");
    assert_eq!(blocked.await_exit().code(), Some(143));
    shell.says("ottla group describe slow", "STATE Empty");
    shell.prints("ottla consume large --group slow --format %V", "900000");
}

#[tokio::test]
async fn a_format_string_takes_the_tokens_of_kcat_and_rpk() {
    let shell = Shell::start(&[]);
    shell.run("ottla topic create t -p 2 -c retention.ms=-1");
    let empty = Record::new("t").partition(1).timestamp(TEN_O_CLOCK);
    shell.send([empty.clone().key("kä").value("100%s").header("a", "1").header("b", ""), empty]).await;
    for (format, expected) in [
        (r"%t[%p]@%o/%e\n", "t[1]@0/0 t[1]@1/0"),
        (r"%k=%s|%v\t%K,%S,%V\n", "kä=100%s|100%s 3,5,5 =| -1,-1,-1"),
        (r"%H%{%h%}%%\x21\\", r"2{a=1,b=}%!\0{}%!\"),
    ] {
        shell.prints(&format!("ottla consume t --format '{format}'"), expected);
    }
    shell.prints("ottla consume t -n 1 --format '%d %T'", "2026-03-01T10:00:00.000Z 1772359200000");
    for (format, cause) in
        [("%q", "%q is not"), ("%v%", "ends in %"), ("%v{hex}", "modifier"), ("json", "-o json")]
    {
        shell.refuses(&format!("ottla consume t --format '{format}'"), cause);
    }
}

#[tokio::test]
async fn every_command_takes_the_same_positions() {
    testkit::long_test!(Tools);
    let shell = Shell::start(&[]);
    shell.create_clock().await;
    let all = ["0", "1", "2", "3", "4", "5"];
    for (position, count) in [
        ("oldest", 0),
        ("start", 0),
        ("1", 2),
        ("2026-03-01T11:03+01:00", 3),
        ("@1772359440000", 4),
        ("2100-01-01", 6),
        ("end", 6),
    ] {
        shell.prints(&format!("ottla consume clock --to {position} | sort"), &all[..count].join(" "));
        shell.says(
            &format!("ottla topic truncate clock --before {position} --dry-run"),
            &format!("about {count} records"),
        );
        let reset = format!("ottla group reset g -t clock --to {position} --yes; ottla group describe g");
        shell.says(&reset, &format!("MEMBERS 0 LAG {} ", 6 - count));
    }
    shell.warns("ottla group reset mistyped -t clock --to 0 --dry-run", "mistyped has no offsets");
    shell.says("ottla group reset g --to -2 --yes", "clock 0 3 1 2");
    shell.says("ottla group reset g --to +1 --yes", "clock 0 1 2 1");
    shell.says("ottla group reset g --to newest --yes", "clock 0 2 3 0");
    shell.prints("ottla consume clock --from 2026-03-01T10:01 --to -1 | sort", "1 2 3");
    shell.prints("ottla consume clock --to 2 --last 1", "3");
    shell.prints("ottla consume clock -p 0 --from +2 --to 100", "4");
    shell.prints("ottla consume clock --from 2 --to 1", "");
    shell.refuses("ottla consume clock --to 1772359440000", "@1772359440000");
    shell.refuses("ottla topic truncate clock --before 4 --yes", "No partition has reached");
}

#[tokio::test]
async fn offsets_records_and_topics_are_deleted_selectively() {
    let shell = Shell::start(&[]);
    shell.create_clock().await;
    shell.run("ottla topic create test-a test-b my-test-c connect-configs _hidden");
    shell.prints("ottla topic create test-a new --if-not-exists", "test-a already exists. Created new.");
    shell.refuses("ottla topic create test-a", "exists");

    shell.run("ottla group reset g -t clock -t new --to end --yes");
    shell.refuses("ottla group delete-offsets g -t clock", "--yes");
    shell.refuses("ottla group delete-offsets g -t test-a --yes", "no offsets in test-a");
    shell.run("ottla group delete-offsets g -t clock:1 -t new --yes");
    shell.prints("ottla group copy g rest", "TOPIC PARTITION OFFSET clock 0 3");
    shell.refuses("ottla group copy g rest", "already has offsets");

    shell.refuses("ottla topic truncate clock --before 2", "--yes");
    shell.run("ottla topic truncate clock -p 1 --before 2 --yes");
    shell.prints("ottla consume clock | sort", "0 2 4 5");

    shell.refuses("ottla topic delete --regex 'test-.*'", "--yes");
    shell.refuses("ottla topic delete --regex 'test)|(x' --yes", "not a regular expression");
    shell.warns("ottla topic delete --regex 'test-*' --yes", "No topic's whole name");
    shell.prints("ottla topic delete --regex 'test-.*' --yes", "Deleted test-a, test-b.");
    shell.awaits("ottla topic delete --regex '.*' --dry-run", "Delete clock, my-test-c, new with");
}

#[tokio::test]
async fn a_script_gets_the_change_that_it_asks_for_and_a_terminal_is_asked() {
    let shell = Shell::start(&[]);
    shell.create_clock().await;
    if testkit::require_program("script").is_some() {
        shell.says(
            "echo n | script -qc 'ottla topic config clock retention.ms=1d' /dev/null",
            "Nothing was changed.",
        );
    }
    shell.warns("ottla topic config clock retention.ms=86400000", "delete about 6 of 6 records");
    shell.says("ottla topic describe clock", "retention.ms 86400000");
    shell.warns("ottla topic config clock retention.ms=1 --reset retention.ms", "both set and reset");
    shell.says("ottla topic config clock", "retention.ms 604800000");
    shell.run("ottla topic create t; ottla produce t v -k k");
    shell.warns("ottla topic config t cleanup.policy=compact", "compaction");
    assert_eq!(shell.warns("ottla consume t --from @1000000000", "counts milliseconds"), "v");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn an_internal_topic_is_guarded_only_if_it_holds_data() {
    let old = Shell::start(&["registry"]);
    old.run("ottla topic create connect-configs");
    old.warns("ottla topic config connect-configs cleanup.policy=compact", "is internal");
    old.warns("ottla topic delete connect-configs --yes", "is internal");
    old.run(
        r#"echo '"long"' > a.avsc; ottla schema register a a.avsc; ottla consume _schemas --export > export"#,
    );
    old.warns("ottla topic config _schemas cleanup.policy=compact max.message.bytes=2MB", "is internal");
    old.refuses("ottla topic config _schemas --reset cleanup.policy", "--internal");
    old.refuses("ottla topic delete _schemas --yes", "--internal");

    let new = Shell::start(&["registry"]);
    new.0.write("export", &old.0.read("export"));
    new.warns("ottla produce _schemas --file export", "is internal");
    new.awaits("ottla schema get a", "long");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn instants_are_printed_with_their_zone_and_written_back() {
    let shell = Shell::start(&["registry"]);
    let field = |name: &str, kind: &str| {
        format!(r#"{{"name":"{name}","type":["null",{{"type":"long","logicalType":"{kind}"}}]}}"#)
    };
    let fields = [
        field("ms", "timestamp-millis"),
        field("us", "timestamp-micros"),
        field("local", "local-timestamp-millis"),
    ];
    shell.0.write("t.avsc", &format!(r#"{{"type":"record","name":"T","fields":[{}]}}"#, fields.join(",")));
    shell.0.write(
        "t.proto",
        r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; message T { google.protobuf.Timestamp ms = 1; }"#,
    );
    for (topic, printed) in [
        (
            "t.avsc",
            r#"{"ms":"2026-03-01T07:59:45.260Z","us":"2026-03-01T07:59:45.260001Z","local":"2026-03-01T08:59:45.260"}"#,
        ),
        ("t.proto", r#"{"ms":"2026-03-01T07:59:45.260Z"}"#),
    ] {
        shell.run(&format!("ottla topic create {topic}; ottla schema register {topic}-value {topic}"));
        shell.run(&format!("ottla produce {topic} '{}'", printed.replace('Z', "")));
        shell.prints(&format!("ottla consume {topic} --where \"ms = '2026-03-01T07:59:45.260'\""), printed);
        shell.run(&format!("ottla produce {topic} '{printed}'"));
        shell.prints(&format!("ottla consume {topic} --value-format hex | uniq | wc -l"), "1");
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
async fn the_keys_of_a_windowed_table_show_their_window() {
    let shell = Shell::start(&["registry", "sql"]);
    shell.run("ottla topic create views -c retention.ms=-1");
    let view = |(page, minute): (&str, i64)| {
        Record::new("views")
            .timestamp(TEN_O_CLOCK + minute * MINUTE)
            .value(format!(r#"{{"page":"{page}","id":7}}"#))
    };
    shell.send([("home", 1), ("home", 2), ("cart", 3)].map(view)).await;
    let table = |name: &str, format: &str, key: &str, window: &str| {
        format!(
            "CREATE TABLE {name} WITH (KEY_FORMAT='{format}', RETENTION_MS=9000000000000) AS \
             SELECT {key}, COUNT(*) n FROM views WINDOW {window} GROUP BY {key};"
        )
    };
    let statements = [
        "SET 'auto.offset.reset'='earliest';".to_owned(),
        "CREATE STREAM views (page STRING, id INT) WITH (KAFKA_TOPIC='views', VALUE_FORMAT='JSON');"
            .to_owned(),
        table("hourly", "KAFKA", "page", "TUMBLING (SIZE 1 HOUR)"),
        table("visits", "KAFKA", "id", "SESSION (5 MINUTES)"),
        table("typed", "AVRO", "page", "TUMBLING (SIZE 1 HOUR)"),
    ];
    shell.awaits("ottla sql --execute 'SHOW TOPICS;'", "views");
    shell.run(&format!("ottla sql --execute \"{}\"", statements.join(" ")));
    shell.awaits("ottla consume HOURLY", r#"{"N":2}"#);
    let shown = "home@2026-03-01T10:00:00.000Z";
    let hex = format!("686f6d65{TEN_O_CLOCK:016x}");
    for filter in [
        "--key home",
        &format!("--key {shown}"),
        &format!("--key {hex}"),
        "--grep home",
        "-w \"ROWKEY = 'home'\"",
    ] {
        shell.prints(
            &format!("ottla consume HOURLY {filter} --last 1 -K ="),
            &format!(r#"{shown}={{"N":2}}"#),
        );
    }
    shell.says("ottla consume HOURLY -o json", r#""window":{"key":"home","start":1772359200000,"end":null}"#);
    shell.awaits(
        "ottla consume VISITS --key 7 -K =",
        r#"7@2026-03-01T10:01:00.000Z/2026-03-01T10:03:00.000Z={"N":3}"#,
    );
    shell.awaits("ottla consume TYPED --key cart -K =", r#""cart"@2026-03-01T10:00:00.000Z={"N":1}"#);

    shell.run(
        "ottla topic create copy; ottla consume HOURLY --key home -o json | ottla produce copy --file -",
    );
    shell.prints("ottla consume copy --last 1 --key-format hex --format %k", &hex);
    shell.run("ottla consume HOURLY --key home --last 1 -K = | sed s/2}/9}/ | ottla produce HOURLY -K =");
    shell.awaits("ottla consume HOURLY --key-format hex -K =", &format!(r#"{hex}={{"N":9}}"#));
}

#[test]
fn a_group_passes_no_record_unnoticed() {
    let shell = Shell::start(&[]);
    shell.run("seq 5 | ottla produce t; ottla consume t -g g -n 1; ottla topic truncate t --before 3 --yes");
    let refused = shell.try_run("timeout 60 ottla consume t -g g --from end");
    assert!(!refused.is_success && refused.stderr.contains("would skip the retained ones"), "{refused:?}");

    let read_while_open =
        "echo 6; ottla consume t --uncommitted -f --from 5 -n 1 > seen; ottla consume t -g g > read";
    let read = shell.try_run(&format!("{{ {read_while_open}; }} | ottla produce t --transactional-id i"));
    assert!(read.is_success && read.stderr.contains("behind an open transaction"), "{read:?}");
    assert_eq!(shell.0.read("read"), "4\n5\n");
}
