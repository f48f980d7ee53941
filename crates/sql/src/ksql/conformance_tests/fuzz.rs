//! Seeded mutation fuzzing of statements, function arguments, date patterns, schemas and records: any input gives a result or an
//! error. `OTTLA_SEED` varies the inputs.

use std::sync::Arc;

use registry::{Definition, Registry};
use testkit::Random;

use super::memory::Memory;
use crate::data::time::Pattern;
use crate::ksql::engine::{Effect, Engine};
use crate::record_formats::schema_registry::{self, SchemasRef};

fn execute(engine: &mut Engine, sql: &str) -> crate::Result<Vec<Effect>> {
    engine.prepare(sql)?.iter().map(|(statement, text)| engine.execute(statement, text, 0)).collect()
}

fn engine(setup: &str) -> Engine {
    let mut engine = Engine::default();
    engine.catalog.schemas = SchemasRef(Arc::new(Memory::of(&[]).unwrap()));
    execute(&mut engine, setup).unwrap();
    engine
}

/// `accepts` must not panic, and must accept some inputs and reject others.
fn fuzz<T: std::fmt::Debug>(rounds: usize, make: impl Fn(&mut Random) -> T, accepts: impl Fn(&T) -> bool) {
    let (mut random, mut accepted, mut panics) = (Random::seeded(), 0, Vec::new());
    for input in (0..rounds).map(|_| make(&mut random)) {
        match std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| accepts(&input))) {
            Ok(yes) => accepted += usize::from(yes),
            Err(_) => panics.push(input),
        }
    }
    assert!(panics.is_empty(), "{panics:?}");
    assert!((1..rounds).contains(&accepted), "{accepted} of {rounds}");
}

#[test]
fn statements() {
    testkit::long_test!(Sql);
    let corpus = concat!(
        include_str!("../../../testdata/corpus/joins.txt"),
        include_str!("../../../testdata/corpus/settings.txt")
    )
    .replace("{p}", "1");
    let samples: Vec<_> = corpus.lines().filter(|line| line.ends_with(';')).collect();
    let engine =
        engine(&samples.iter().filter(|line| line.contains("KAFKA_TOPIC")).copied().collect::<String>());
    fuzz(
        20_000,
        |random| random.mutated_text(&samples),
        |sql| execute(&mut engine.clone(), sql).map_err(|error| error.explain(sql)).is_ok(),
    );
}

#[test]
fn function_arguments() {
    testkit::long_test!(Sql);
    let engine = engine("CREATE STREAM s (v BOOLEAN) WITH (KAFKA_TOPIC='s', FORMAT='JSON');");
    let signatures: Vec<_> = crate::functions::names()
        .filter_map(crate::functions::find)
        .map(|known| known.function)
        .flat_map(|function| function.signatures.split(';').map(|signature| (function.name, signature)))
        .collect();
    let make = |random: &mut Random| {
        let (name, signature) = random.pick(&signatures);
        let arguments = signature.split("->").next().unwrap().split(", ").map(|kind| {
            *random.pick::<&str>(match kind.trim_matches([' ', '(', ')', '.']) {
                "INT" => &["0", "1", "-1", "3", "2147483647", "-2147483647 - 1"],
                "BIGINT" => &["0", "-1", "9223372036854775807", "-9223372036854775807 - 1"],
                "DOUBLE" | "DECIMAL" => &["0.0", "-1.5", "1e308", "0e0 / 0e0"],
                "BYTES" => &["TO_BYTES('', 'utf8')", "TO_BYTES('éa', 'utf8')"],
                "TIMESTAMP" => &["FROM_UNIXTIME(0)", "FROM_UNIXTIME(9223372036854775807)"],
                "DATE" => &["FROM_DAYS(0)", "FROM_DAYS(2147483647)"],
                kind if kind.starts_with("ARRAY") => &["ARRAY['a', NULL]", "ARRAY[1]", "NULL"],
                kind if kind.starts_with("MAP") => &["MAP('a' := 1)", "NULL"],
                _ => &[
                    "''",
                    "'é'",
                    "'aé🎉b'",
                    "'hex'",
                    "'utf8'",
                    "'$[0].é'",
                    "'[{}]'",
                    "'yyyy'",
                    "'UTC'",
                    "'%é'",
                    "NULL",
                ],
            })
        });
        format!("INSERT INTO s VALUES ({name}({}) IS NULL);", arguments.collect::<Vec<_>>().join(", "))
    };
    fuzz(20_000, make, |sql| execute(&mut engine.clone(), sql).is_ok());
}

#[test]
fn date_patterns() {
    let patterns = ["yyyy-MM-dd['T'HH:mm:ss.SSS]XXX", "EEE MMM ppd hh a z", "YYYYwwe QQQ G W O n A"];
    let make = |random: &mut Random| {
        (
            random.mutated_text(&patterns),
            random.mutated_text(&["2024-02-29T10:00:00.123+01:00", "Tue Jul  4 10 PM PDT"]),
            random.bits() as i64 >> random.below(40),
        )
    };
    fuzz(20_000, make, |(pattern, text, millis)| {
        let utc = || crate::data::zone::UTC;
        let _ = crate::data::time::timestamp(text);
        Pattern::of(pattern)
            .and_then(|pattern| {
                pattern.read(text).or_else(|_| pattern.read(&pattern.format(*millis, utc())?))?.moment(utc())
            })
            .is_ok()
    });
}

#[test]
fn records_and_schemas() {
    testkit::long_test!(Sql);
    for format in ["AVRO", "PROTOBUF", "JSON_SR"] {
        let columns =
            "a ARRAY<STRUCT<x INT>>, m MAP<STRING, DOUBLE>, d DECIMAL(6,2), t TIMESTAMP, e DATE, c TIME";
        let mut engine =
            engine(&format!("CREATE STREAM s ({columns}) WITH (KAFKA_TOPIC='s', VALUE_FORMAT='{format}');"));
        let insert = "INSERT INTO s VALUES (ARRAY[STRUCT(x := 1)], MAP('k' := 1e0), 1.25, '2024-01-01T10:00', '2024-01-01', '10:00');";
        let Some(Effect::Insert(record)) = execute(&mut engine, insert).unwrap().pop() else {
            panic!("a record")
        };
        let (source, samples) = (&engine.catalog.sources["S"], [record.value.unwrap()]);
        let codec = source.codec(false).unwrap();
        fuzz(
            10_000,
            |random| bytes::Bytes::from(random.mutated(&samples)),
            |bytes| codec.read(bytes).and_then(|row| codec.write(&row)).is_ok(),
        );

        let (kind, schema) = schema_registry::definition(source, false).unwrap().unwrap();
        let mut registry = Registry::default();
        registry
            .add("s", &Definition { kind, schema: schema.clone(), references: Vec::new() }, None)
            .unwrap();
        fuzz(
            500,
            |random| Definition { kind, schema: random.mutated_text(&[&schema]), references: Vec::new() },
            |definition| {
                let _ = registry.clone().add("s", definition, None);
                registry
                    .parse(definition)
                    .is_ok_and(|schema| schema_registry::infer(&Arc::new(schema), None).is_ok())
            },
        );
    }
}
