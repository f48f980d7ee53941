//! What Apache Kafka 4.4 added, and feature levels from after it.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use base::error_code::ErrorCode;
use protocol::api::ApiKey;
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::api_versions_response::ApiVersionsResponse;
use testkit::{CONTROLLER, ottla};
use wire::batch::{BATCH_HEADER_SIZE, Batch, Batches};
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use crate::mirroring::check;
use crate::rig::Rig;

fn contents(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| contents(&entry.unwrap().path())).collect(),
        Err(_) => [(path.to_owned(), fs::read(path).unwrap())].into(),
    }
}

#[test]
fn an_unknown_feature_level_is_named_before_anything_is_written() {
    let mut rig = Rig::new(1, 1, "").started();
    for (id, name, level) in [(1, "share.version", 3), (CONTROLLER, "metadata.version", 99)] {
        rig.end(id, "-TERM");
        let segment = rig.files(id, "__cluster_metadata-0", ".log").pop().unwrap();
        let bytes = fs::read(&segment).unwrap();
        let last = Batches::new(&bytes).last().unwrap().unwrap();
        let feature_level_record =
            [&[1, 12, 0, name.len() as u8 + 1], name.as_bytes(), &[0, level, 0]].concat();
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(last.max_timestamp(), None, Some(&feature_level_record), &[]);
        let batch = builder.finish();
        let mut header = Batch::parse(&batch).unwrap().header();
        header.stamp(last.next_offset(), last.partition_leader_epoch());
        let mut file = fs::File::options().append(true).open(segment).unwrap();
        file.write_all(header.as_bytes()).and_then(|()| file.write_all(&batch[BATCH_HEADER_SIZE..])).unwrap();

        let before = contents(&rig.dir(id));
        for line in [
            format!("storage verify --directory {}", rig.dir(id).display()),
            format!("server {}", rig.file(id)),
        ] {
            let (ok, said) = ottla(&line);
            assert!(!ok && said.contains(&format!("{name} at level {level}")), "{line}: {said}");
        }
        assert!(contents(&rig.dir(id)) == before, "node {id} changed its directory");
    }
}

#[test]
fn api_versions_checks_the_cluster_and_node_ids() {
    let (rig, own) = (Rig::new(1, 1, "").started(), Some("b3R0bGEtb3JhY2xlLTAwMQ"));
    for (to, cluster_id, node_id, expected) in [
        (1, None, -1, ErrorCode::NONE),
        (1, own, 1, ErrorCode::NONE),
        (1, own, -1, ErrorCode::INVALID_REQUEST),
        (1, None, 1, ErrorCode::INVALID_REQUEST),
        (1, own, 2, ErrorCode::REBOOTSTRAP_REQUIRED),
        (1, Some("other"), 1, ErrorCode::REBOOTSTRAP_REQUIRED),
        (CONTROLLER, Some("other"), 1, ErrorCode::NONE),
    ] {
        let request = ApiVersionsRequest {
            client_software_name: "test".to_owned(),
            client_software_version: "1".to_owned(),
            cluster_id: cluster_id.map(str::to_owned),
            node_id,
        };
        let response: ApiVersionsResponse = rig.ask(to, ApiKey::API_VERSIONS, 5, &request);
        assert_eq!(
            (response.error_code, !response.api_keys.is_empty()),
            (expected, expected.is_none()),
            "{request:?}"
        );
    }
}

#[test]
fn host_ranges_are_refused_until_the_level_is_raised_and_then_enforced() {
    check(
        r#"
echo log.dirs=west >west.properties
ottla storage format -t "$(ottla storage random-uuid)" -c west.properties --release-version 4.3 --standalone
start west 9092 $acls; ottla topic create t; ottla acl create 'User:*' all --topic t
deny() { ottla acl create 'User:*' write --topic t --deny --host $1; }
refuses 4.4-IV1 deny 127.0.0.0/8
ottla kafka-features --bootstrap-server 127.0.0.1:9092 upgrade --release-version 4.4
refuses /33 deny 10.0.0.0/33
deny 10.0.0.0/8; ottla produce t x
deny 127.0.0.0/8; says 'uthoriz' ottla produce t x"#,
    );
}

#[test]
fn limits_and_tool_flags_take_effect() {
    testkit::long_test!(Clients);
    check(
        r#"
start east 9192; east topic create t -c max.decompressed.message.bytes=1000
send() { head -c $1 /dev/zero | tr '\0' x | east kafka-console-producer --topic t --compression-codec $2 --sync; }
send 900 gzip; send 2000 none; refuses decompressed send 2000 gzip
east topic create keys
east kafka-producer-perf-test --topic keys --num-records 30 --record-size 1 --throughput -1 --key-distribution range --record-key-range 3
test "$(east consume keys --key 2 -o json | grep -c '"offset"')" = 10
test "$(east kafka-console-consumer --topic keys --from-beginning --max-messages 30 | sort -u | wc -l)" -gt 5
cluster() { ottla kafka-cluster "$@" --bootstrap-server 127.0.0.1:9192; }
says 'UnregisterController\(94\): 0' cluster api-versions
refuses 'active' cluster unregister-controller --id 1
refuses 'not .*registered' cluster unregister-controller --id 7"#,
    );
}
