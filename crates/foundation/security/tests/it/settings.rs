use base::time::MonoTime;
use security::jaas::{parse_file, parse_module, quote, section};
use security::principal_mapping::SubjectRules;
use security::quota::{Quota, Usage};
use testkit::Random;

use crate::{Directory, assert_fails, settings};

const FILE: &str = "// nodes\nKafkaServer { /* two\nmodules */ a.B REQUIRED user_é=\"x\\\"; //y\" n=1\n w='${word}'; c.D optional; };\nOther {};\n";

#[test]
fn jaas_files_read_the_same_however_they_are_saved() {
    let directory = tempfile::tempdir().unwrap();
    let utf16 = format!("\u{feff}{FILE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [
        FILE.into(),
        format!("\u{feff}{}", FILE.replace('\n', "\r\n")).into_bytes(),
        FILE.replace('\n', "\r").into_bytes(),
        utf16,
    ] {
        std::fs::write(directory.path().join("jaas"), saved).unwrap();
        let modules = section(&["absent", "KafkaServer"], &Directory(directory.path().into())).unwrap();
        assert_eq!(
            ["user_é", "n", "w"].map(|name| modules[0].option(name).unwrap()),
            ["x\"; //y", "1", "expanded"]
        );
        assert_eq!(modules[1].class, "c.D");
    }
}

#[test]
fn jaas_errors_name_the_fix_and_no_secret() {
    for (text, expected) in [
        ("a.B required password=\"hunter2\"", "expected ; at the end"),
        ("a.B password=\"hunter2\";", "required, requisite"),
        ("a.B required\npassword=\"hunter2;", "line 2: expected a closing quote"),
        ("a.B required password=my hunter2;", "quotes around"),
        ("a.B required password=“hunter2”;", "typographic"),
        ("a.B required; hunter2 required;", "one login module"),
    ] {
        assert_fails(parse_module(text), expected);
    }
}

#[test]
fn mutated_jaas_and_rules_do_not_panic_and_quoted_text_stays_text() {
    let mut random = Random::seeded();
    for round in 0..5000 {
        let text = random.mutated_text(&[
            FILE,
            "a.B required k=\"\\101\\n\";",
            r"RULE:^CN=(.*?),O=\/(.*)$/$1@$2/L, DEFAULT",
        ]);
        let _ = (parse_file(&text), parse_module(&text));
        assert_eq!(
            parse_module(&format!("a.B required k={};", quote(&text))).unwrap().option("k"),
            Some(&*text)
        );
        if round % 25 == 0 {
            let _ = rules(&text).and_then(|rules| rules.apply("CN=a,O=/b"));
        }
    }
}

fn rules(text: &str) -> security::Result<SubjectRules> {
    let mut settings = settings("");
    settings.set("ssl.principal.mapping.rules", text);
    SubjectRules::new(&settings)
}

#[test]
fn the_first_rule_that_matches_the_whole_subject_applies() {
    let mapping =
        rules(r"RULE:^CN=(.*?),OU=Services.*$/$1/, RULE:CN=(\w{1,9}),OU=(.*)/$1_x\/$2$3/U,RULE:O=b/no/")
            .unwrap();
    assert_eq!(mapping.apply("CN=App,OU=Services,O=b").unwrap(), "App");
    assert_eq!(mapping.apply("CN=App,OU=x").unwrap(), "APP_X/X$3");
    assert_fails(mapping.apply("CN=App,O=b"), "no rule");
    assert_fails(rules("RULE:a/b"), "invalid rule");
}

#[test]
fn quota_delays_are_kafkas() {
    let (at, bytes, mutations) =
        (|ms| MonoTime(0).plus_ms(ms), Quota::new(1e6, 11, 1), Quota::new(5.0, 11, 1));
    let mut usage = Usage::default();
    assert_eq!(
        [(10e6, 0), (5e6, 0), (0.0, 4500), (1e6, 11_000)].map(|(amount, ms)| usage.record(
            amount,
            &bytes,
            at(ms)
        )),
        [0, 5000, 4500, 0]
    );
    let mut bucket = Usage::default();
    assert_eq!(
        [(55.0, 0), (25.0, 0), (0.0, 4000), (60.0, 99_000)].map(|(tokens, ms)| bucket.take_tokens(
            tokens,
            &mutations,
            at(ms)
        )),
        [0, 5000, 1000, 1000]
    );
}
