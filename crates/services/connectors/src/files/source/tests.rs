use std::path::Path;

use connect::{Properties, StoredOffsets};

use super::*;

struct Reading {
    task: FileSourceTask,
    offsets: StoredOffsets,
}

async fn start(file: &Path, offsets: &StoredOffsets, more: &[(&str, &str)]) -> Reading {
    let file = file.display().to_string();
    let own = [("file", file.as_str()), ("topic", "rows")];
    let properties: Properties =
        own.iter().chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let mut task = FileSourceTask::default();
    let config = Config::parse(&[KEYS], &properties).unwrap();
    task.start(SourceTaskContext::new(offsets.clone()), &config).await.unwrap();
    Reading { task, offsets: offsets.clone() }
}

impl Reading {
    /// Reads all available records, and stores their offsets as a worker would.
    async fn all(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        loop {
            let records = self.task.poll().await.unwrap();
            crate::common::testing::store(&self.offsets, &records, &self.task.context);
            if records.is_empty() {
                return all;
            }
            all.extend(records.iter().map(|record| record.record.value.value.to_string()));
        }
    }
}

#[tokio::test]
async fn tables_read_alike_however_they_were_saved() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.csv");
    let rows = ["Struct{name=Zoë,size=1}", "Struct{name=two, \"2\"\nlines}"];
    let text = "name,size\r\nZoë,1\r\n\"two, \"\"2\"\"\nlines\",\r\n";
    let check = async |bytes: &[u8], more: &[(&str, &str)]| {
        std::fs::write(&file, bytes).unwrap();
        let csv: Vec<_> = [("format", "csv")].iter().chain(more).copied().collect();
        let read = start(&file, &StoredOffsets::default(), &csv).await.all().await;
        assert_eq!(read, rows, "{}", String::from_utf8_lossy(bytes));
    };
    let wide = |text: &str, big: bool| -> Vec<u8> {
        let bytes = |unit: u16| if big { unit.to_be_bytes() } else { unit.to_le_bytes() };
        format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
    };
    check(text.as_bytes(), &[]).await;
    check(format!("\u{feff}{text}").as_bytes(), &[]).await;
    check(&wide(text, false), &[]).await;
    check(&wide(text, true), &[]).await;
    check(&encoding_rs::WINDOWS_1252.encode(text).0, &[("charset", "windows-1252")]).await;
    let semicolons = "name;size\nZoë;1\n\"two, \"\"2\"\"\nlines\";\n";
    check(semicolons.as_bytes(), &[]).await;
    check(format!("sep=;\r\n{semicolons}").as_bytes(), &[]).await;
    check(format!("Sales of 2024;\n;\n{semicolons}").as_bytes(), &[]).await;
    check(semicolons.replace(';', "\t").as_bytes(), &[]).await;
    check(format!("a;b\n{semicolons}").as_bytes(), &[("csv.skip.lines", "1")]).await;
    std::fs::write(&file, "id,,\n1,a,b\n2,c,d\n").unwrap();
    let mut task = crate::common::testing::source(
        &PLUGIN,
        &SourceTaskContext::default(),
        &[("file", file.to_str().unwrap()), ("topic", "t"), ("format", "csv")],
    )
    .await
    .unwrap();
    assert!(
        crate::common::testing::polled(&mut *task, 1)
            .await
            .unwrap_err()
            .to_string()
            .contains("may be a title or the header")
    );
    let bare = semicolons.split_once('\n').unwrap().1;
    check(bare.as_bytes(), &[("csv.header", "name,size"), ("csv.separator", ";")]).await;
}

#[tokio::test]
async fn a_file_is_followed_through_its_rotation() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let (file, offsets) = (path("app.log"), StoredOffsets::default());
    let add = |name: &str, text: &str| {
        use std::io::Write;
        std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(path(name))
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
    };
    add("app.log", "one\ntwo\nthr");
    let mut reading = start(&file, &offsets, &[]).await;
    assert_eq!(reading.all().await, ["one", "two"]);
    // Renamed, and still written to for a moment.
    std::fs::rename(&file, path("app.log.1")).unwrap();
    add("app.log.1", "ee\nfour\n");
    add("app.log", "five\n");
    assert_eq!(reading.all().await, ["three", "four", "five"]);
    drop(reading);
    // Rotated while no task runs.
    add("app.log", "six\n");
    std::fs::rename(&file, path("app.log.2")).unwrap();
    add("app.log", "seven\n");
    assert_eq!(start(&file, &offsets, &[]).await.all().await, ["six", "seven"]);
    // Truncated in place.
    std::fs::write(&file, "8\n").unwrap();
    assert_eq!(start(&file, &offsets, &[]).await.all().await, ["8"]);
    // A wildcard matches every file.
    let all = path("app.log*");
    assert_eq!(start(&all, &StoredOffsets::default(), &[]).await.all().await.len(), 7);
}

#[tokio::test]
async fn what_cannot_be_read_is_named_with_its_place() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a");
    let check = async |bytes: &[u8], format: &str, expect: &str| {
        std::fs::write(&file, bytes).unwrap();
        let mut reading = start(&file, &StoredOffsets::default(), &[("format", format)]).await;
        let error = reading.task.poll().await.unwrap_err().to_string();
        assert!(error.contains(expect), "{expect:?} is not in {error:?}");
    };
    check(b"w\0i\0d\0e\0\n\0", "text", "/a: it looks like UTF-16 without a byte order mark").await;
    check(b"fine\nZo\xeb\n", "text", "/a: it is not valid UTF-8: name the file's encoding in charset").await;
    check(b"{\"a\": 1}\n{\"a\": }\n", "json", "record 2 of ").await;
    check(b"{\n\"a\": 1\n}\n", "json", "each value must be on one line").await;
    check(b"a,b\n1,2\n1,2,3\n", "csv", "3 cells in a file of 2 columns").await;
    check(b"a,a\n1,2\n", "csv", "two columns are named a").await;

    std::fs::write(&file, "{\"a\": 1}\nno\n\n{\"a\": 2}\n").unwrap();
    let lenient = [("format", "json"), ("halt.on.error", "false")];
    assert_eq!(start(&file, &StoredOffsets::default(), &lenient).await.all().await, ["{a=1}", "{a=2}"]);
}

const CSV: &[(&str, &str)] = &[("format", "csv")];

#[tokio::test]
async fn every_row_of_a_saved_file_arrives() {
    let folder = tempfile::tempdir().unwrap();
    for (index, text) in
        ["a,b\n1,24\" x\n2,y\n3,27\" z\n", "a,b\n4,x\n5,y", "a,b\r6,x\r7,y\r", ",b\n8,x\n"].iter().enumerate()
    {
        std::fs::write(folder.path().join(index.to_string()), text).unwrap();
    }
    let mut reading = start(&folder.path().join("*"), &StoredOffsets::default(), CSV).await;
    let mut rows = reading.all().await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    rows.extend(reading.all().await);
    rows.sort();
    assert_eq!(
        rows.concat().replace("Struct", ""),
        r#"{a=1,b=24" x}{a=2,b=y}{a=3,b=27" z}{a=4,b=x}{a=5,b=y}{a=6,b=x}{a=7,b=y}{column1=8,b=x}"#
    );
}

#[tokio::test]
async fn an_overwritten_file_is_read_from_its_start() {
    let folder = tempfile::tempdir().unwrap();
    let (file, offsets) = (folder.path().join("a"), StoredOffsets::default());
    let write = |rows: &str| std::fs::write(&file, format!("id,{}\n{rows}", "h".repeat(70))).unwrap();
    write("1\n");
    let mut reading = start(&file, &offsets, CSV).await;
    assert_eq!(reading.all().await.len(), 1);
    write("2\n3\n");
    assert_eq!(reading.all().await, ["Struct{id=2}", "Struct{id=3}"]);
    write("4\n5\n6\n");
    assert_eq!(start(&file, &offsets, CSV).await.all().await.len(), 3);
    assert_eq!(start(&file, &offsets, CSV).await.all().await.len(), 0);
}

#[tokio::test]
async fn many_files_need_few_descriptors() {
    let folder = tempfile::tempdir().unwrap();
    (0..300).for_each(|index| std::fs::write(folder.path().join(index.to_string()), "x\n").unwrap());
    let mut reading = start(&folder.path().join("*"), &StoredOffsets::default(), &[]).await;
    assert_eq!(reading.all().await.len(), 300);
    let Ok(open) = std::fs::read_dir("/proc/self/fd") else { return testkit::unsupported("no /proc here") };
    assert!(
        open.flatten()
            .filter(|entry| entry.path().read_link().is_ok_and(|path| path.starts_with(folder.path())))
            .count()
            <= 64
    );
}

#[tokio::test]
async fn two_rotations_while_stopped_lose_no_line() {
    for copies in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let (file, offsets) = (folder.path().join("a.log"), StoredOffsets::default());
        std::fs::write(&file, "1\n").unwrap();
        assert_eq!(start(&file, &offsets, &[]).await.all().await, ["1"]);
        std::fs::write(&file, "1\n2\n").unwrap();
        for (name, next) in [("a.log-01", "3\n"), ("a.log-02", "4\n")] {
            let rotated = folder.path().join(name);
            if copies { std::fs::copy(&file, rotated).map(drop) } else { std::fs::rename(&file, rotated) }
                .unwrap();
            std::fs::write(&file, next).unwrap();
        }
        assert_eq!(start(&file, &offsets, &[]).await.all().await, ["2", "3", "4"]);
    }
}

#[tokio::test]
async fn a_followed_file_that_vanishes_while_no_task_runs_is_a_warning() {
    for pattern in ["app.log", "*.log"] {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let (file, offsets) = (path("app.log"), StoredOffsets::default());
        let rotate = |name: &str, next: &str| {
            std::fs::rename(&file, path(name)).unwrap();
            std::fs::write(&file, next).unwrap();
        };
        let run = async |lines: &[&str], warning_count: usize| {
            let mut reading = start(&path(pattern), &offsets, &[]).await;
            assert_eq!(reading.all().await, lines, "{pattern}");
            let warnings = reading.task.warnings.list();
            assert_eq!(warnings.len(), warning_count, "{pattern} {lines:?}: {warnings:?}");
            assert!(
                warnings.iter().all(|warning| warning.message.contains("app.log\" has been removed")),
                "{warnings:?}"
            );
            reading
        };
        std::fs::write(&file, "1\n").unwrap();
        let mut reading = run(&["1"], 0).await;
        // A file that was finished may go.
        rotate("app.log.1", "2\n");
        assert_eq!(reading.all().await, ["2"]);
        assert_eq!(reading.all().await, [""; 0]);
        std::fs::remove_file(path("app.log.1")).unwrap();
        rotate("app.log.2", "3\n");
        run(&["3"], 0).await;
        // The older file, which was read, remains.
        rotate("app.log.3", "4\n");
        std::fs::remove_file(path("app.log.3")).unwrap();
        let mut reading = run(&["4"], 1).await;
        // The task has seen a file, but has read nothing of it.
        rotate("app.log.4", "");
        assert_eq!(reading.all().await, [""; 0]);
        assert_eq!(reading.all().await, [""; 0]);
        rotate("app.log.5", "5\n");
        std::fs::remove_file(path("app.log.5")).unwrap();
        run(&["5"], 1).await;
        run(&[], 0).await;
    }
}
