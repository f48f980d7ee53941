//! Tests file formats and encodings, and the cleanup of finished and bad files.

use std::io::Write;
use std::time::Instant;

use connect::StoredOffsets;

use super::*;
use crate::common::testing::{polled, source, store};

const HEADER: [(&str, &str); 2] =
    [("schema.generation.enabled", "true"), ("csv.first.row.as.header", "true")];

struct Spool {
    folder: tempfile::TempDir,
    offsets: StoredOffsets,
    context: SourceTaskContext,
}

impl Spool {
    fn with(files: &[(&str, &[u8])]) -> Self {
        let (folder, offsets) = (tempfile::tempdir().unwrap(), StoredOffsets::default());
        std::fs::create_dir(folder.path().join("in")).unwrap();
        files
            .iter()
            .for_each(|(name, bytes)| std::fs::write(folder.path().join("in").join(name), bytes).unwrap());
        Self { folder, context: SourceTaskContext::new(offsets.clone()), offsets }
    }

    async fn task(&self, plugin: &Plugin, more: &[(&str, &str)]) -> Box<dyn SourceTask> {
        let [input, finished, errors] =
            ["in", "done", "bad"].map(|name| self.folder.path().join(name).display().to_string());
        let own = [
            ("topic", "t"),
            ("input.path", &*input),
            ("finished.path", &*finished),
            ("error.path", &*errors),
            ("input.file.pattern", ".*"),
            ("empty.poll.wait.ms", "1"),
        ];
        source(plugin, &self.context, &[&own, more].concat()).await.unwrap()
    }

    fn has(&self, path: &str) -> bool {
        self.folder.path().join(path).exists()
    }

    /// Runs a task as a worker does until this file exists, and returns the values.
    async fn run(&self, task: &mut dyn SourceTask, until: &str) -> Result<Vec<String>> {
        let (mut values, started) = (Vec::new(), Instant::now());
        while !self.has(until) {
            assert!(started.elapsed() < testkit::timeout(), "{until} does not appear");
            let records = task.poll().await?;
            store(&self.offsets, &records, &self.context);
            values.extend(
                records.iter().map(|record| record.record.value.value.to_string().replace("Struct", "")),
            );
            task.commit(
                &self
                    .offsets
                    .all()
                    .into_iter()
                    .map(|(partition, offset)| (Arc::new(partition), offset))
                    .collect::<Vec<_>>(),
            )
            .await?;
        }
        Ok(values)
    }
}

async fn read(plugin: &Plugin, name: &str, bytes: &[u8], settings: &[(&str, &str)]) -> Result<Vec<String>> {
    let spool = Spool::with(&[(name, bytes)]);
    spool.run(&mut *spool.task(plugin, settings).await, &format!("done/{name}")).await
}

#[tokio::test]
async fn saved_forms_of_a_table_read_alike() {
    let plain = "id,name\n1,\"Zoë, \"\"Z\"\"\nC:\\\"\n2,\n";
    let excel = "\u{feff}Report;\r\n;\r\nid;name\r\n1;\"Zoë, \"\"Z\"\"\r\nC:\\\"\r\n2;\r\n;\r\n";
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(plain.as_bytes()).unwrap();
    for (name, bytes) in [
        ("plain", plain.as_bytes().to_vec()),
        ("excel", excel.into()),
        ("wide", excel.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("declared", format!("sep=,\r{}", plain.replace('\n', "\r")).into()),
        ("packed.gz", gzip.finish().unwrap()),
    ] {
        assert_eq!(
            read(&CSV, name, &bytes, &HEADER).await.unwrap(),
            ["{id=1,name=Zoë, \"Z\"\nC:\\}", "{id=2,name=}"],
            "{name}"
        );
    }
    let workbook =
        read(&CSV, "orders.xlsx", include_bytes!("../../../../operations/testdata/orders.xlsx"), &HEADER)
            .await
            .unwrap();
    assert_eq!(
        workbook,
        [
            "{id=1,name=Müller,day=2026-01-31,price=0.3,paid=true}",
            "{id=2,name==1+1,day=2026-02-01T12:30:00,price=,paid=false}"
        ]
    );
}

#[tokio::test]
async fn a_header_is_never_taken_for_a_title() {
    for text in [
        "id,,\n1,a,b\n2,c,d\n",
        "name\nSmith, John\nDoe, Jane\n",
        "amount\n1,5\n2,5\n",
        "name\n\nSmith, J\n\nDoe, J\n",
    ] {
        let error = read(&CSV, "a", text.as_bytes(), &HEADER).await.unwrap_err().to_string();
        assert!(error.contains("line 1 may be a title or the header"), "{text}: {error}");
    }
    let skipping = |count| [HEADER[0], HEADER[1], ("csv.skip.lines", count)];
    assert_eq!(
        read(&CSV, "a", b"id,,\n1,a,b\n", &skipping("0")).await.unwrap(),
        ["{id=1,column02=a,column03=b}"]
    );
    assert_eq!(read(&CSV, "a", b"Staff\na,b\nc,d\n", &skipping("1")).await.unwrap(), ["{a=c,b=d}"]);
    assert_eq!(
        read(&CSV, "a", b"Sales\nid,name,\n1,Ann,vip\n", &HEADER).await.unwrap(),
        ["{id=1,name=Ann,column03=vip}"]
    );
    let error = read(&CSV, "a.xlsx", include_bytes!("../../../testdata/uncalculated.xlsx"), &HEADER)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("row 3, column 2 has a formula without a result"), "{error}");
}

#[tokio::test]
async fn a_workbook_keeps_long_integers_and_rounds_binary_fractions() {
    let rows =
        read(&CSV, "a.xlsx", include_bytes!("../../../testdata/long-numbers.xlsx"), &HEADER[..1]).await;
    assert_eq!(rows.unwrap(), ["{column01=1700000000123457,column02=0.3}"]);
}

#[tokio::test]
async fn a_schema_gives_types_and_the_other_formats_keep_their_text() {
    let schema = r#"{"type": "STRUCT", "fieldSchemas": {"id": {"type": "INT64"}, "at": {"type": "INT64", "name": "org.apache.kafka.connect.data.Timestamp"},
        "price": {"type": "BYTES", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}, "isOptional": true}}}"#;
    let typed = [
        HEADER[1],
        ("value.schema", schema),
        ("parser.timestamp.date.formats", "dd/MM/yyyy"),
        ("parser.timestamp.timezone", "Europe/Berlin"),
    ];
    let rows =
        read(&CSV, "a", b"ID,at,price\n1,02/01/2024,2.5\n2,2024-07-01T00:00:00Z,\n", &typed).await.unwrap();
    assert_eq!(rows, ["{id=1,at=2024-01-01T23:00:00.000Z,price=2.50}", "{id=2,at=2024-07-01T00:00:00.000Z}"]);
    for (row, cause) in [
        ("1,01/13/2024,1", "the field at: '01/13/2024'"),
        ("1,02/01/2024,0.125", "the field price"),
        (",02/01/2024,1", "is not optional"),
    ] {
        let error =
            read(&CSV, "a", format!("id,at,price\n{row}").as_bytes(), &typed).await.unwrap_err().to_string();
        assert!(error.contains("line 2: ") && error.contains(cause), "{error}");
    }
    let json = b"{\"a\": 9007199254740993}\n{\"b\": [1,\n 2.50], \"a\": \"\\u00e9\"}";
    assert_eq!(
        read(&JSON, "a", json, &HEADER[..1]).await.unwrap(),
        ["{a=9007199254740993}", "{a=é,b=[1,2.50]}"]
    );
    assert_eq!(
        read(&SCHEMALESS_JSON, "a", json, &[]).await.unwrap(),
        [r#"{"a":9007199254740993}"#, r#"{"b":[1,2.50],"a":"\u00e9"}"#]
    );
    assert_eq!(read(&LINES, "a", b"a\r\n\nb", &[]).await.unwrap(), ["a", "", "b"]);
    assert_eq!(read(&BINARY, "a", b"a\r\n", &[]).await.unwrap(), ["a\r\n"]);
}

#[tokio::test]
async fn a_bad_file_sends_nothing_unless_errors_are_tolerated() {
    for (bytes, cause) in [
        (&b"a,b\n1,2\n\n3\n"[..], "line 4: the row has 1 cells"),
        (b"a,b\n1,2\n3,\"4\n", "line 3: a quote is not closed"),
        (b"a,a\n1,2\n", "'a' twice"),
    ] {
        let spool = Spool::with(&[("1.csv", bytes), ("2.csv", b"a\n5\n")]);
        let error = spool
            .run(&mut *spool.task(&CSV, &[HEADER[0], HEADER[1], ("batch.size", "1")]).await, "done/1.csv")
            .await
            .unwrap_err();
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(cause), "{error}");
        assert!(spool.has("bad/1.csv") && spool.offsets.all().is_empty());
    }
    let mut spool = Spool::with(&[("1.csv", b"a,b\n1,2,3\n4,5\n"), ("2.csv", b"a\n\""), ("3.csv", b"a\n6")]);
    spool.context = spool.context.tolerating(true);
    let mut task = spool
        .task(
            &CSV,
            &[
                HEADER[0],
                HEADER[1],
                ("errors.tolerance", "all"),
                ("halt.on.error", "false"),
                ("csv.skip.lines", "0"),
            ],
        )
        .await;
    assert_eq!(
        polled(&mut *task, 2)
            .await
            .unwrap()
            .iter()
            .map(|record| record.record.value.value.to_string())
            .collect::<Vec<_>>(),
        ["Struct{a=4,b=5}", "Struct{a=6}"]
    );
    assert!(
        spool.context.take_reports().rejected[0]
            .1
            .to_string()
            .starts_with("1.csv: line 2: the row has 3 cells")
            && spool.has("bad/2.csv")
    );
}

#[tokio::test]
async fn a_file_resumes_at_its_offset_and_moves_only_when_that_is_stored() {
    let spool = Spool::with(&[("a", b"1\n2\n3\n")]);
    let mut task = spool.task(&LINES, &[("batch.size", "1")]).await;
    store(&spool.offsets, &polled(&mut *task, 1).await.unwrap(), &spool.context);
    polled(&mut *task, 2).await.unwrap();
    for _ in 0..3 {
        assert!(task.poll().await.unwrap().is_empty() && spool.has("in/a"));
    }
    spool.context.take_reports();
    let mut task = spool.task(&LINES, &[]).await;
    assert_eq!(spool.run(&mut *task, "done/a").await.unwrap(), ["2", "3"]);
    std::fs::write(spool.folder.path().join("in/a"), "another\n").unwrap();
    assert_eq!(spool.run(&mut *task, "done/a.1").await.unwrap(), ["another"]);
}

#[tokio::test]
async fn avro_files_are_read_with_their_schema_and_damage_is_reported() {
    use crate::common::avro_file::{Codec, write};
    let schema = r#"{"type": "record", "name": "r", "fields": [{"name": "s", "type": ["null", "string"]},
        {"name": "d", "type": {"type": "int", "logicalType": "date"}}]}"#;
    let records = [b"\x02\x02a\x02".as_slice().into(), b"\0\0".as_slice().into()];
    for codec in [Codec::Null, Codec::Deflate, Codec::Snappy, Codec::Zstandard] {
        let mut file = write(&[("avro.schema", schema)], codec, &records).unwrap();
        assert_eq!(
            read(&AVRO, "a.avro", &file, &[]).await.unwrap(),
            ["{s=a,d=1970-01-02}", "{d=1970-01-01}"]
        );
        let error = read(&AVRO, "a.avro", &file[..file.len() - 20], &[]).await.unwrap_err().to_string();
        assert!(error.contains("record 1: the Avro file is truncated"), "{error}");
        *file.last_mut().unwrap() ^= 1;
        assert!(read(&AVRO, "a.avro", &file, &[]).await.unwrap_err().to_string().contains("sync marker"));
    }
    assert!(read(&AVRO, "a.avro", b"{}", &[]).await.unwrap_err().to_string().contains("not an Avro"));
}

#[tokio::test]
async fn extended_logs_follow_their_fields_directives() {
    let log = "\u{feff}#Version: 1.0\r\n#Fields: date time cs(User-Agent) sc-status\r\n2024-02-29 12:00:01 \"a \"\"b\"\"\" 200\r\n\r\n\
               #Fields: time-taken cs-uri-stem c-ip\n0.5\t/a b\t-\n#Fields: a,b,c,d\n\"x\"y,\"1,2\",\"z,\n";
    assert_eq!(
        read(&ELF, "a.log", log.as_bytes(), &[]).await.unwrap(),
        [
            "{date=2024-02-29,time=12:00:01.000,cs_user_agent=a \"b\",sc_status=200,datetime=2024-02-29T12:00:01.000Z}",
            "{time_taken=0.5,cs_uri_stem=/a b}",
            "{a=\"x\"y,b=1,2,c=\"z}"
        ]
    );
    for (log, cause) in [
        ("a b", "line 1: no #Fields"),
        ("#Fields: a b\n1 2\n1", "line 3: the entry has 1 fields"),
        ("#Fields: date\n2023-02-29", "line 2: the field date"),
    ] {
        let error = read(&ELF, "a.log", log.as_bytes(), &[]).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

async fn refusal(bytes: &[u8]) -> String {
    read(&CSV, "f", bytes, &[("schema.generation.enabled", "true")]).await.unwrap_err().to_string()
}

#[tokio::test]
async fn damaged_utf_8_is_not_read_as_another_encoding() {
    let error = refusal(&["id,name\n1,Köln\n2,Zürich\n3,".as_bytes(), b"\xc3"].concat()).await;
    assert!(error.contains("line 4 is not valid UTF-8") && error.contains("csv.file.charset"), "{error}");
}

#[tokio::test]
async fn two_separators_that_fit_are_an_error() {
    assert!(refusal(b"1,a|b|c\n2,d|e|f\n").await.contains("fit as the separator; set csv.separator.char"));
}

#[tokio::test]
async fn text_after_a_closing_quote_is_an_error() {
    assert!(refusal(br#"1,"say \"hi\" ok""#).await.contains("csv.escape.char"));
}

#[tokio::test]
async fn a_row_of_empty_cells_within_a_table_is_a_record() {
    assert_eq!(
        read(&CSV, "f", b"a,b\n1,2\n,\n\n3,4\n,\n", &HEADER).await.unwrap(),
        ["{a=1,b=2}", "{a=,b=}", "{a=3,b=4}"]
    );
}

#[tokio::test]
async fn a_file_that_would_move_onto_itself_stays() {
    let spool = Spool::with(&[("a", b"1\n"), ("b", b"2\n")]);
    let input = spool.folder.path().join("in").display().to_string();
    let mut task = spool.task(&LINES, &[("finished.path", &input), ("error.path", &input)]).await;
    store(&spool.offsets, &polled(&mut *task, 2).await.unwrap(), &spool.context);
    let stored: Vec<_> =
        spool.offsets.all().into_iter().map(|(partition, offset)| (Arc::new(partition), offset)).collect();
    assert!(stored.iter().all(|(_, offset)| offset.contains_key("finished")));
    task.commit(&stored).await.unwrap();
    for _ in 0..10 {
        assert_eq!(task.poll().await.unwrap(), []);
    }
    assert!(spool.has("in/a") && spool.has("in/b"));
}
