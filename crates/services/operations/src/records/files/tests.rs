use super::*;

fn values(name: &str, bytes: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
    let read = read(bytes.as_ref(), &Options { name: name.to_owned(), ..Options::default() });
    read.map(|contents| contents.values.into_iter().map(|(_, value)| value).collect())
        .map_err(|error| error.message)
}

const EXPECTED: [&str; 2] = [
    r#"{"id":9007199254740993,"name":"Müller, A","zip":"01067","price":1.50,"paid":true}"#,
    r#"{"id":2,"name":"two\nlines","zip":"24103","price":null,"paid":false}"#,
];

#[test]
fn a_table_reads_the_same_however_it_was_saved() {
    let clean = "id,name,zip,price,paid\n9007199254740993,\"Müller, A\",01067,1.50,true\n2,\"two\nlines\",24103,,false\n";
    let semicolons =
        "id;name;zip;price;paid\n9007199254740993;Müller, A;01067;1,50;TRUE\n2;\"two\nlines\";24103;;FALSE";
    let utf16: Vec<u8> = format!("\u{feff}{}", semicolons.replace("1,50", "1.50").replace(';', "\t"))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let texts = [
        clean.to_owned(),
        semicolons.to_owned(),
        format!("\u{feff}{}", clean.replace('\n', "\r\n")),
        clean.replace('\n', "\r"),
        format!("sep=;\r\n{semicolons}"),
        format!("Orders of May;;;;\n;;;;\n{semicolons}\n;;;;\n\n"),
        format!("Orders\n\n{}", clean.replace("id,name", " id , name")),
    ];
    for bytes in texts.into_iter().map(String::into_bytes).chain([utf16]) {
        assert_eq!(
            values("A.CSV", &bytes),
            Ok(EXPECTED.map(str::to_owned).into()),
            "{}",
            String::from_utf8_lossy(&bytes)
        );
    }
}

#[test]
fn the_header_of_a_table_with_only_text_is_reported_unless_it_was_chosen() {
    let notes = |header_row| {
        let options = Options { name: "a.csv".to_owned(), header_row, ..Options::default() };
        read(b"ann,berlin\nbob,rome\n", &options).unwrap().notes
    };
    assert_eq!(notes(None), ["The line 1 names the columns, and is no record: ann, berlin"]);
    assert!(notes(Some(1)).is_empty());
}

#[test]
fn a_column_with_an_ambiguous_number_stays_text_and_is_reported() {
    let options = Options { name: "a.csv".to_owned(), ..Options::default() };
    let Contents { values, notes, .. } = read(b"id;price\n1;7,5\n2;1.234\n", &options).unwrap();
    assert_eq!(values[1].1, r#"{"id":2,"price":"1.234"}"#);
    assert_eq!(
        notes,
        ["The column 'price' is written as text, because '1.234' in line 3 is not a plain number."]
    );
}

#[test]
fn a_point_that_may_separate_thousands_is_not_a_decimal_point() {
    assert_eq!(values("a.csv", "n;price\n1.200;19,90\n850;5").unwrap()[0], r#"{"n":"1.200","price":19.90}"#);
    assert_eq!(values("a.csv", "n;x\n1.200;1.125\n850;0.5").unwrap()[0], r#"{"n":"1.200","x":1.125}"#);
}

#[test]
fn a_legacy_encoding_must_be_named() {
    for (encoding, name) in [
        (encoding_rs::WINDOWS_1252, "Müller"),
        (encoding_rs::WINDOWS_1250, "Łódź"),
        (encoding_rs::WINDOWS_1251, "Иванов Иван"),
        (encoding_rs::SHIFT_JIS, "山田太郎"),
    ] {
        let bytes = encoding.encode(&format!("id;name\n1;{name}")).0.into_owned();
        assert_eq!(
            values("a.csv", &bytes).unwrap_err(),
            "line 2 is not valid UTF-8; save the file as UTF-8, or name its encoding with --encoding, such as windows-1252 (Western), windows-1250 (Central European) or utf-16le"
        );
        let options = Options {
            name: "a.csv".to_owned(),
            encoding: Some(encoding.name().to_owned()),
            ..Options::default()
        };
        assert!(read(&bytes, &options).unwrap().values[0].1.contains(name));
    }
}

#[test]
fn json_is_an_array_or_a_sequence() {
    let pretty = format!("[\r\n  {},\r\n  {}\r\n]", EXPECTED[0].replace("\":", "\" : "), EXPECTED[1]);
    for (name, text) in [("a.json", pretty.clone()), ("a", pretty), ("a.jsonl", EXPECTED.join("\n\n"))] {
        assert_eq!(values(name, text), Ok(EXPECTED.map(str::to_owned).into()));
    }
    assert_eq!(values("a", "[INFO] a\r\n\r\n b\r").unwrap(), ["[INFO] a", " b"]);
}

#[test]
fn a_workbook_has_typed_cells() {
    let expected = [
        r#"{"id":1,"name":"Müller","day":"2026-01-31","price":0.3,"paid":true}"#,
        r#"{"id":2,"name":"=1+1","day":"2026-02-01T12:30:00","price":null,"paid":false}"#,
    ];
    assert_eq!(values("renamed.csv", include_bytes!("../../../testdata/orders.xlsx")).unwrap(), expected);
}

#[test]
fn an_error_names_its_cause() {
    for (name, text, expected) in [
        ("a.csv", "a,b\n1,2\n\n1,2,3\n", "line 4 has 3 cells"),
        ("a.csv", "a,b,c\n1,2,3\n1,2\n", "line 3 has 2 cells"),
        ("a.csv", "a,b\n1,\"2\n3,4\n", "line 2: a quote is not closed"),
        ("a.csv", "a,a\n1,2\n", "'a' twice"),
        ("a.csv", "1,2\n3,4\n", "needs a header"),
        ("a.csv", "1,Kiel\n2,Lyon\n", "needs a header"),
        ("a.csv", "a,b\n", "no rows"),
        ("a.json", "[1,\n2,]", "line 2"),
        ("a.txt", "", "no records"),
        ("a.xlsx", "PK\x03\x04", "not a readable"),
        ("a.xls", "<html>", "HTML"),
    ] {
        assert!(
            values(name, text).is_err_and(|message| message.contains(expected)),
            "{text}: {:?}",
            values(name, text)
        );
    }
}

#[test]
fn a_row_of_separators_is_a_record_only_within_the_table() {
    assert_eq!(
        values("a.csv", ",\na,b\n1,2\n,\n\n3,4\n,\n").unwrap(),
        [r#"{"a":1,"b":2}"#, r#"{"a":null,"b":null}"#, r#"{"a":3,"b":4}"#]
    );
}

#[test]
fn a_chosen_separator_decides() {
    let options = Options { name: "a.txt".to_owned(), separator: Some("^".to_owned()), ..Options::default() };
    assert_eq!(read(b"a,b^c\nx,y^z\n", &options).unwrap().values[0].1, r#"{"a,b":"x,y","c":"z"}"#);
}

#[test]
fn a_file_whose_text_would_be_garbled_is_refused() {
    let options = Options { name: "a.csv".to_owned(), ..Options::default() };
    for (bytes, cause) in [
        (&b"id,a\n1,\"say \\\"hi\\\" ok\"\n"[..], "line 2: a cell has text after"),
        (b"id,a\n1,K\xc3\xb6ln\n2,\xc3", "--encoding"),
    ] {
        let error = read(bytes, &options).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn numbers_may_be_missing_or_have_an_exponent_but_codes_stay_text() {
    for (cells, expected) in [
        ("0.5 -7.5e-05 .097 -.5 1e-05 NA", "0.5 -7.5e-05 0.097 -0.5 1e-05 null"),
        ("1 1e5", r#""1" "1e5""#),
        ("1 007 NA", r#""1" "007" "NA""#),
        ("1 +49", r#""1" "+49""#),
        ("DE NA", r#""DE" "NA""#),
        ("NA", r#""NA""#),
    ] {
        let expected: Vec<_> = expected.split(' ').map(|json| format!(r#"{{"a":{json}}}"#)).collect();
        assert_eq!(values("a.csv", format!("a {cells}").replace(' ', "\n")), Ok(expected));
    }
}
