//! The scrub finds damage in either tier without a consumer, and repairs it from the other.

use testkit::eventually;

use super::restore::restore;
use super::*;

const SCRUB: &str = "ottla.scrub.interval.ms=50";

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    fs::write(path, bytes).unwrap();
}

fn start_of(object: &Path) -> i64 {
    object.file_name().unwrap().to_string_lossy()[..20].parse().unwrap()
}

#[test]
fn indexes_are_rebuilt_and_a_lost_segment_is_reported_and_can_be_skipped() {
    testkit::long_test!(Tiering);
    let store = tempfile::tempdir().unwrap();
    let (rig, mut written) = (single(store.path(), SCRUB), BTreeMap::new());
    write(&rig.address(1), 1, 21, &mut written);
    await_offloaded(&rig);
    let (manifests, indexes) = (files(store.path(), ".rsm-manifest"), files(store.path(), ".indexes"));
    let removed = [&manifests[0], &indexes[1], &manifests[2], &indexes[2]];
    removed.iter().for_each(|path| fs::remove_file(path).unwrap());
    flip(&indexes[3]);
    eventually("the objects are back", || removed.map(|path| path.exists()), |exist| *exist == [true; 4]);
    assert_same(&read(&rig.address(1), 0), &written[&0]);

    let logs = files(store.path(), ".log");
    let lost = start_of(&logs[4])..start_of(&logs[5]);
    fs::remove_file(&logs[4]).unwrap();
    rig.await_status(false, &format!("the offsets {} to {} are lost", lost.start, lost.end - 1));
    assert!(matches!(restore(&rig, "--skip-lost t"), (false, output) if output.contains("--yes")));
    for expected in ["are skipped", "know of no lost offsets"] {
        let (is_done, output) = restore(&rig, "--skip-lost t --yes");
        assert!(is_done && output.contains(expected), "{output}");
    }
    written.entry(0).or_default().retain(|record| !lost.contains(&record.0));
    assert_same(&read(&rig.address(1), 0), &written[&0]);
    rig.await_status(true, "");
}

#[test]
fn each_tier_is_repaired_from_the_other() {
    let store = tempfile::tempdir().unwrap();
    let (rig, mut written) = (single(store.path(), SCRUB), BTreeMap::new());
    assert!(configure(&rig, "local.retention.bytes=9000000").0);
    write(&rig.address(1), 1, 15, &mut written);
    eventually("segments are uploaded", || files(store.path(), ".rsm-manifest").len(), |count| *count > 4);
    let (local, stored) = (rig.files(1, "t-0", ".log").remove(1), files(store.path(), ".log").remove(3));
    let (intact_local, intact_stored) = (fs::read(&local).unwrap(), fs::read(&stored).unwrap());
    let file = fs::File::options().write(true).open(&local).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"garbage", 5000).unwrap();
    fs::remove_file(&stored).unwrap();
    rig.await_log(1, "the corrupt batch is repaired from the store");
    assert!(fs::read(&local).unwrap() == intact_local);
    let is_stored = || {
        files(store.path(), ".log")
            .iter()
            .any(|path| fs::read(path).is_ok_and(|bytes| bytes == intact_stored))
    };
    eventually("the segment is uploaded again", is_stored, |is_stored| *is_stored);
    assert!(configure(&rig, "local.retention.bytes=20000").0);
    await_offloaded(&rig);
    assert_same(&read(&rig.address(1), 0), &written[&0]);
}

#[test]
fn local_retention_keeps_a_segment_whose_copy_is_corrupt() {
    let store = tempfile::tempdir().unwrap();
    let (rig, mut written) = (single(store.path(), ""), BTreeMap::new());
    assert!(configure(&rig, "local.retention.bytes=9000000").0);
    write(&rig.address(1), 1, 12, &mut written);
    let manifests = || files(store.path(), ".rsm-manifest").len();
    eventually("segments are uploaded", manifests, |count| *count > 3);
    flip(&files(store.path(), ".log")[0]);
    assert!(configure(&rig, "local.retention.bytes=20000").0);
    await_offloaded(&rig);
    assert!(rig.log(1).contains("a segment in the store is damaged"));
    assert_same(&read(&rig.address(1), 0), &written[&0]);
}

#[test]
fn the_largest_timestamp_is_that_of_a_retained_record() {
    let store = tempfile::tempdir().unwrap();
    let rig = single(store.path(), "");
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    block_on(async {
        let producer =
            Producer::builder(&rig.address(1)).linger(Duration::from_secs(60)).build().await.unwrap();
        // The first batch has ten records, of which those at the offsets 2, 4 and 7 are the newest, in that order.
        for offset in 0..100 {
            let age = [2, 4, 7].iter().position(|newest| *newest == offset).unwrap_or(100) as i64;
            let record = Record::new("t").partition(0).timestamp(now - age).value("v".repeat(1000));
            drop(producer.send(record).await.unwrap());
            if offset % 10 == 9 {
                producer.try_flush().await.unwrap();
            }
        }
    });
    await_offloaded(&rig);
    for (start, expected) in [(0, 2), (3, 4), (5, 7), (8, 8)] {
        let plan = rig.path("delete.json");
        fs::write(
            &plan,
            format!(r#"{{"version":1,"partitions":[{{"topic":"t","partition":0,"offset":{start}}}]}}"#),
        )
        .unwrap();
        rig.tool(&format!("kafka-delete-records --offset-json-file {}", plan.display()));
        assert_eq!(rig.tool("kafka-get-offsets --topic t --time -3").trim(), format!("t:0:{expected}"));
    }
}
