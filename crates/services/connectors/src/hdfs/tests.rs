//! Tests the HDFS sink against a mock NameNode and DataNode.

use crate::common::object_sink::testing::{export, record, safe};
use crate::common::testing::{files, http_server, sink};

#[tokio::test]
async fn an_hdfs_file_is_renamed_only_after_its_upload_succeeded() {
    let mut uploads = vec![201, 403];
    let (data_node, uploaded) = http_server(move |_, _| (uploads.pop().unwrap(), String::new())).await;
    let location = format!(
        r#"{{"Location": "{data_node}/webhdfs/v1/x", "FileStatuses": {{"FileStatus": [{{"pathSuffix": "t+0+0000000000.json"}}]}}}}"#
    );
    let respond = move |line: &str, _: &[u8]| {
        (200, if line.contains("op=RENAME") { String::new() } else { location.clone() })
    };
    let (name_node, requests) = http_server(respond).await;
    let url = name_node.replace("http", "webhdfs") + "/lake";
    let settings = [
        ("hdfs.url", url.as_str()),
        ("hdfs.user", "a&b"),
        ("flush.size", "1"),
        ("format.class", "JsonFormat"),
    ];
    let mut task = sink(&super::SINK, &settings).await.unwrap();
    assert!(task.put(&[record(0)]).await.unwrap_err().is_retriable());
    assert_eq!((safe(&mut *task, 1).await, requests.lock().len()), (0, 2));
    task.put(&[record(0)]).await.unwrap();
    assert_eq!(
        (safe(&mut *task, 1).await, &*uploaded.lock()[1].1),
        (1, "{\"id\":0,\"city\":\"Köln\"}\n".as_bytes())
    );
    let rename = "PUT /webhdfs/v1/lake/topics/t/partition%3D0/.t%2B0%2B0000000000%2B0000000000.json.part?op=RENAME&destination=%2Flake%2Ftopics%2Ft%2Fpartition%3D0%2Ft%2B0%2B0000000000%2B0000000000.json";
    assert_eq!(requests.lock()[3].0, format!("{rename}&renameoptions=OVERWRITE&user.name=a%26b"));
}

#[tokio::test]
async fn an_offset_is_committed_only_after_the_rename_has_happened() {
    let (yes, no) = (r#"{"boolean":true}"#, r#"{"boolean":false}"#);
    let cases: [(&[&str], _, _); 3] = [
        (&[no, yes], 1, "LISTSTATUS CREATE RENAME GETFILESTATUS DELETE RENAME DELETE"),
        (&[no, no], 0, "LISTSTATUS CREATE RENAME GETFILESTATUS DELETE RENAME"),
        (&["<html>Log in</html>"], 0, "LISTSTATUS CREATE RENAME"),
    ];
    for (renames, offset, expected) in cases {
        let (data_node, _) = http_server(|_, _| (201, String::new())).await;
        let mut renames: Vec<_> = renames.iter().rev().map(|text| (*text).to_owned()).collect();
        let (url, requests) = http_server(move |line, _| match line.contains("op=RENAME") {
            true => (200, renames.pop().unwrap()),
            false => (200, format!(r#"{{"Location": "{data_node}/webhdfs/v1/x", "FileStatuses": {{"FileStatus": [{{"pathSuffix": "t+0+0000000000.json"}}]}}}}"#)),
        })
        .await;
        let settings = [("hdfs.url", &*url), ("flush.size", "1"), ("format.class", "JsonFormat")];
        let mut task = sink(&super::SINK, &settings).await.unwrap();
        assert_eq!((task.put(&[record(0)]).await.is_ok(), safe(&mut *task, 1).await), (offset == 1, offset));
        let requests = requests.lock();
        let operations: Vec<_> =
            requests.iter().filter_map(|(line, _)| line.split(['=', '&']).nth(1)).collect();
        assert_eq!(operations.join(" "), expected);
    }
}

#[tokio::test]
async fn records_that_are_written_again_replace_their_files() {
    let folder = tempfile::tempdir().unwrap();
    let (url, directory) =
        (format!("file://{}", folder.path().display()), folder.path().join("topics/t/partition=0"));
    std::fs::create_dir_all(&directory).unwrap();
    // A file of an earlier release, and one in another format.
    for name in ["t+0+2.bin", "t+0+9+9.txt", "t+0+0+0.avro"] {
        std::fs::write(directory.join(name), "").unwrap();
    }
    for (size, expected) in [("2", "t+0+0+1.txt t+0+2+3.txt"), ("4", "t+0+0+3.txt")] {
        let settings = [
            ("hdfs.url", &*url),
            ("flush.size", size),
            ("format.class", "StringFormat"),
            ("filename.offset.zero.pad.width", "1"),
        ];
        let mut records = [0, 1, 2, 3].map(record);
        records.iter_mut().for_each(|record| record.record.value = connect::SchemaAndValue::schemaless("x"));
        sink(&super::SINK, &settings).await.unwrap().put(&records).await.unwrap();
        assert_eq!(
            files(&directory).into_keys().collect::<Vec<_>>().join(" "),
            format!("t+0+0+0.avro {expected} t+0+9+9.txt")
        );
    }
}

#[tokio::test]
async fn files_are_replaced_only_from_their_own_topic() {
    for (earlier, release, is_replaced) in
        [(Some("c/x"), "1.1", true), (Some("c/y"), "1.1", false), (None, "1.1", false), (None, "1.0", true)]
    {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("file://{}/new", folder.path().display());
        let settings = |size| {
            [
                ("hdfs.url", &*url),
                ("format.class", "JsonFormat"),
                ("ottla.release", release),
                ("flush.size", size),
            ]
        };
        export(&super::SINK, earlier, &settings("1"), &["1", "2"]).await.unwrap();
        assert_eq!(export(&super::SINK, Some("c/x"), &settings("2"), &["3", "4"]).await.is_ok(), is_replaced);
        let content: Vec<u8> = files(folder.path()).into_values().flatten().collect();
        assert_eq!(content, if is_replaced { b"3\n4\n" } else { b"1\n2\n" });
    }
}

#[tokio::test]
async fn a_setting_gives_files_their_earlier_names() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    for (names, expected) in
        [("offset-range", "t+0+0000000000+0000000000.txt"), ("first-offset", "t+0+0000000000.bin")]
    {
        let settings = [
            ("hdfs.url", &*url),
            ("format.class", "StringFormat"),
            ("flush.size", "1"),
            ("hdfs.file.names", names),
        ];
        export(&super::SINK, None, &settings, &[r#""a""#]).await.unwrap();
        assert_eq!(
            Vec::from_iter(files(&folder.path().join("topics/t/partition=0")).into_keys()),
            [expected]
        );
    }
}
