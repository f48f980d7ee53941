//! Updates that lack a large value.

use connect::data::Decimal;
use connect::{Schema, Struct};
use formats::captured::PLACEHOLDER;

use super::*;

const UPSERTS: [(&str, &str); 3] = [
    ("iceberg.tables.upsert-mode-enabled", "true"),
    ("iceberg.tables.default-id-columns", "id"),
    ("iceberg.tables.default-partition-by", ""),
];

#[tokio::test]
async fn an_update_keeps_its_unchanged_values_through_commits_merges_and_restarts() {
    let mut random = testkit::Random::seeded();
    for partitioning in ["", "n"] {
        let lake = Lake::new().await;
        let settings = [UPSERTS[0], UPSERTS[1], ("iceberg.tables.default-partition-by", partitioning)];
        let mut task = lake.start("c/1", &settings).await.unwrap();
        let mut model = BTreeMap::<i64, (i64, [String; 2])>::new();
        for batch in 0..6 {
            let mut records = Vec::new();
            for offset in batch * 8..batch * 8 + 8 {
                let id = random.below(8) as i64;
                let n = random.below(2) as i64;
                let earlier = model.remove(&id);
                let mut stored = [format!("a{offset}"), format!("b{offset}")];
                let mut sent = stored.clone();
                for index in 0..2 {
                    if let Some((_, earlier)) = earlier.as_ref().filter(|_| random.below(4) > 0) {
                        stored[index].clone_from(&earlier[index]);
                        sent[index] = PLACEHOLDER.to_owned();
                    }
                }
                let [a, b] = sent;
                let list = Value::Array(vec![b.into()]);
                let mut change =
                    record(offset, &[("id", id.into()), ("n", n.into()), ("a", a.into()), ("b", list)]);
                change.record.key = SchemaAndValue::schemaless(Value::map([("id", id)]));
                if earlier.is_some() && random.below(8) == 0 {
                    change.record.value = SchemaAndValue::NULL;
                } else {
                    model.insert(id, (n, stored));
                }
                records.push(change);
            }
            task.put(&records).await.unwrap();
            let expected =
                model.iter().map(|(id, (n, [a, b]))| format!("{{id: {id}, n: {n}, a: {a:?}, b: [{b:?}]}}"));
            assert_eq!(lake.rows(), expected.collect::<Vec<_>>(), "partitioned by '{partitioning}'");
            assert_eq!(task.config.warnings().list(), []);
            if batch == 3 {
                lake.tidy().await.unwrap();
                task = lake.start("c/1", &settings).await.unwrap();
            }
        }
    }
}

#[tokio::test]
async fn the_earlier_row_is_found_by_an_id_of_any_type() {
    let ids = [
        (Schema::int32(), Value::Int32(-1)),
        (Schema::string(), "Zoë".into()),
        (Schema::bytes(), vec![0xff_u8].into()),
        (Schema::boolean(), true.into()),
        (Schema::decimal(2), Decimal::new(1050, 2).into()),
        (Schema::date(), Value::Date(19782)),
        (Schema::time(), Value::Time(1001)),
        (Schema::timestamp(), Value::Timestamp(1001)),
    ];
    for (kind, id) in ids {
        let fields = [("id", kind), ("n", Schema::int64()), ("raw", Schema::bytes())];
        let schema: connect::SchemaRef = Schema::structure(fields).into();
        let lake = Lake::new().await;
        let mut task = lake.start("c/1", &UPSERTS).await.unwrap();
        for (offset, raw) in [(0, &[7][..]), (1, PLACEHOLDER.as_bytes())] {
            let mut change = record(offset, &[]);
            let values = vec![id.clone(), offset.into(), raw.to_vec().into()];
            change.record.value = Struct::of(schema.clone(), values).unwrap().into();
            task.put(&[change]).await.unwrap();
        }
        let rows = lake.rows();
        assert!(rows.len() == 1 && rows[0].ends_with("n: 1, raw: [7]}"), "{rows:?}");
    }
}

#[tokio::test]
async fn a_value_that_cannot_be_restored_is_counted_or_refused() {
    let incomplete = record(1, &[("text", PLACEHOLDER.into())]);
    let lake = Lake::new().await;
    let mut task = lake.start("c/1", &UPSERTS).await.unwrap();
    task.put(std::slice::from_ref(&incomplete)).await.unwrap();
    assert_eq!(lake.rows(), ["{id: 1, text: null}"]);
    assert!(task.config.warnings().list()[0].lossy);

    let mut moved = incomplete.clone();
    moved.record.headers.add("__debezium.oldkey", SchemaAndValue::schemaless(Value::map([("id", 0_i64)])));
    for (change, setting) in [
        (&moved, ("strict", "false")),
        (&incomplete, ("strict", "true")),
        (&incomplete, ("ottla.release", "1.0")),
        (&incomplete, ("iceberg.tables.default-id-columns", "text")),
    ] {
        let lake = Lake::new().await;
        let mut task = lake.start("c/1", &[&UPSERTS[..], &[setting]].concat()).await.unwrap();
        let error = task.put(std::slice::from_ref(change)).await.unwrap_err();
        assert!(
            error.kind() == ErrorKind::Data && error.to_string().contains("REPLICA IDENTITY FULL"),
            "{error}"
        );
    }
}
