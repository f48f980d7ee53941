//! Tests that need no cluster: argument errors and built-in output.

use std::path::Path;

use crate::console::run;

/// Compares with Apache Kafka's output, recorded by `testdata/record-arguments.sh`. Help texts and hints
/// differ.
#[test]
fn arguments_are_judged_as_kafka_judges_them() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/arguments.txt");
    let text = std::fs::read_to_string(file).unwrap();
    let (mut cases, mut wrong) = (0, Vec::new());
    for case in text.strip_prefix("$ ").unwrap().split("\n$ ") {
        let (line, expect) = case.split_once('\n').unwrap();
        let ran = run(line);
        let mut got = format!("= {}", ran.code);
        got.extend(ran.output.lines().map(|line| format!("\n| {line}")));
        let errors = ran.errors.lines().take_while(|line| !line.starts_with("Option  "));
        let errors = errors.filter(|line| !line.starts_with("Hint: "));
        got.extend(errors.map(|line| format!("\n! {line}")));
        if got != expect.trim_end() {
            wrong.push(format!("$ {line}\n{got}\nbut Kafka's:\n{expect}\n"));
        }
        cases += 1;
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(cases > 200, "{cases}");
}

/// What Apache Kafka's tools print first here, and their code.
#[test]
fn a_flag_with_a_new_name_is_told_once_among_the_data() {
    let removed = "is deprecated and will be removed in a future version";
    let check = |line: &str, expect: &str| {
        let ran = run(&format!("{line} --topic t"));
        assert_eq!((ran.output.lines().next(), ran.code), (Some(expect), 1), "{line}: {}", ran.errors);
        assert_eq!(ran.output.matches(" instead.").count(), 1, "{line}: {}", ran.output);
    };
    check(
        "kafka-consumer-perf-test --bootstrap-server x --messages 5 --messages 6",
        "Warning: --messages is deprecated. Use --num-records instead.",
    );
    check(
        "kafka-console-consumer --bootstrap-server x --consumer-property a=b --consumer-property c=d",
        &format!("Option --consumer-property {removed}. Use --command-property instead."),
    );
    check(
        "kafka-console-producer --bootstrap-server x --producer-property a=b",
        &format!("Warning: --producer-property {removed}. Use --command-property instead."),
    );
    check(
        "kafka-producer-perf-test --num-records 1 --record-size 1 --throughput -1 --producer-props bootstrap.servers=x",
        "Option --producer-props has been deprecated and will be removed in a future version. Use --command-property instead.",
    );
}

#[test]
fn files_with_a_byte_order_mark_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("offsets.json");
    std::fs::write(&file, "\u{feff}{\"version\": 1}\r\n").unwrap();
    let ran =
        run(&format!("kafka-delete-records --bootstrap-server x --offset-json-file {}", file.display()));
    assert_eq!((ran.errors.as_str(), ran.code), ("Missing partitions field\n", 1));
}
