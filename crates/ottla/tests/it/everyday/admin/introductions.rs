//! The jobs that rpk's quickstart and the READMEs of kcat and kafkactl show, each as one `ottla` command.

use super::Shell;

/// A command without `ottla`, and a part of its output, which starts with `^` and ends with `$`.
/// Later ones check the effect of earlier ones.
type Job = (&'static str, &'static str);

const RPK: &[Job] = &[
    ("topic create tutorial", "Created tutorial."),
    ("produce tutorial < lines", "Wrote 3 records"),
    ("topic describe tutorial", "RECORDS-ESTIMATE 3"),
    ("consume tutorial", "a:1 b:2 c:3"),
    ("consume tutorial --from 1 --to 2", "^b:2$"),
    ("consume tutorial --group readers", "a:1 b:2 c:3"),
    ("group list", "readers"),
    ("group describe readers", "tutorial 0 3 3 0"),
    ("group delete readers --yes", "Deleted readers."),
    ("topic delete tutorial --yes", "Deleted tutorial."),
];

const KCAT: &[Job] = &[
    ("produce logs -K : --compression snappy < lines", "Wrote 3 records"),
    ("produce files --file lines --file m.proto --file-type binary", "Wrote 2 records"),
    ("produce files --transactional-id once < lines", "Wrote 3 records"),
    ("produce logs --key a --tombstone", "offset 3"),
    ("produce logs hello -H a=1 -H null -H empty= -H a=2", "offset 4"),
    ("consume logs --partition 0 --from -2", "^null hello$"),
    ("consume logs --follow --count 1", "^1$"),
    ("consume logs -o json", r#""key":"b","value":"2""#),
    (r"consume logs --format '%t[%p] %o %k %S %s\n'", "logs[0] 2 c 1 3"),
    (r"consume logs --format '%h: %s\n'", "a=1,null=NULL,empty=,a=2: hello"),
    ("produce ledger '{\"age\":41}'", "Wrote 1 record"),
    ("consume ledger", r#"{"age":41}"#),
    ("consume numbers --key-format int32 --value-format int16 -K :", "^7:258$"),
    ("consume clock -p 0 -X client.id=mine", "^0 2 4$"),
    ("broker list", "127.0.0.1:"),
    ("topic list -o json", r#""name": "clock""#),
    ("consume clock -p 1 --from @1772359320000 -n 1 --format %o", "^1$"),
    ("consume clock --from @1772359320000 --to @1772359380000", "^2$"),
];

const KAFKACTL: &[Job] = &[
    ("profile use test", "test"),
    ("completion bash", "delete-offsets"),
    ("consume clock --last 2", "^4 5$"),
    ("consume clock --count 2", "^0 1$"),
    (r"consume clock --format '%d %p %v\n'", "2026-03-01T10:05:00.000Z 1 5"),
    ("consume numbers --key-format hex --value-format base64 -K :", "^00000007:AQI=$"),
    ("produce wide v --key k --partition 2", "wide-2"),
    ("produce wide v --key a --partitioner crc32", "wide-0"),
    ("produce logs -K : < lines", "Wrote 3 records"),
    ("produce logs --delimiter b < lines", "Wrote 2 records"),
    (r#"produce wide --file - --file-type records <<< '{"key":"k","value":"v"}'"#, "wide-2"),
    ("produce logs --rate 200 < lines", "Wrote 3 records"),
    ("produce numbers 0103 --value-format hex --key AAAACA== --key-format base64", "offset 1"),
    ("produce plain '{\"n\":5}' --proto m.proto --key '{\"n\":1}' --key-proto m.proto", "Wrote 1 record"),
    ("consume plain --proto m.proto --key-proto m.proto -K =", r#"{"n":1}={"n":5}"#),
    ("topic partitions wide 4", "wide has 4 partitions."),
    ("topic config clock segment.ms=1h", "to 1 hour"),
    ("cluster replicate 1 wide --sample 0", "BROKER"),
    ("topic reassign wide --partition 1 --replicas 1", "wide-1"),
    ("topic create twin --like clock -o json", r#""partitions": 2"#),
    ("group reset billing --topic clock --to oldest --yes", "clock 0 - 0 3"),
    ("group reset billing --to 2026-03-01T10:02 --yes", "clock 0 0 1 2"),
    ("group copy billing audit", "clock 1 1"),
    ("group delete-offsets billing --topic clock --yes", "Deleted the offsets"),
    ("group list --topic clock", "TOPICS audit classic Empty 0 4 clock$"),
    ("topic truncate clock --partition 0 --before 2 --yes", "about 2 records"),
    ("acl create ann read,describe --topic pay --prefixed", "ann allow read"),
    ("acl list ann", "User:ann"),
    ("acl delete ann read --topic pay --prefixed --yes", "ACLs deleted: 1."),
    ("broker config 1", "log.retention.hours"),
];

#[tokio::test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
async fn each_job_is_one_command() {
    testkit::long_test!(Tools);
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let shell = Shell::with_settings(&["registry"], &[authorizer, "super.users=User:ANONYMOUS"]);
    shell.create_clock().await;
    shell.0.write("lines", "a:1\nb:2\nc:3\n");
    shell.0.write("m.proto", r#"syntax = "proto3"; message M { int32 n = 1; }"#);
    shell.0.write("a.avsc", r#"{"type":"record","name":"A","fields":[{"name":"age","type":"int"}]}"#);
    shell.run("ottla topic create logs ledger numbers plain files; ottla topic create wide -p 3");
    shell.run("ottla schema register ledger-value a.avsc");
    shell.run("ottla produce numbers 258 --value-format int16 --key 7 --key-format int32");
    let mut failures = Vec::new();
    for (command, part) in [RPK, KCAT, KAFKACTL].concat() {
        let outcome = shell.try_run(&format!("ottla {command}"));
        if !outcome.is_success || !format!("^{}$", outcome.stdout).contains(part) {
            failures.push(format!("{command}: {:.300} {:.300}", outcome.stdout, outcome.stderr));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
    shell.says("ottla topic describe twin", "retention.ms -1");
    shell.warns("ottla acl create ann read --topic 'pay*'", "No topic can have the name");
}
