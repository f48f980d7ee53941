use super::*;
use crate::ksql::streaming_query::Place;

/// Key, value, partition and timestamp. Its offset is its position.
type Record = (u8, Option<u8>, i32, i64);

fn apply(store: &TableStore, offset: usize, (key, value, partition, timestamp): Record) {
    let place = Place { partition, offset: offset as i64, timestamp, headers: &[] };
    let versions = row::encode(&[key], value.as_ref().map(std::slice::from_ref), &place, &mut Vec::new());
    store.apply([([key][..].into(), versions)].into_iter());
}

fn checkpoint(offset: usize) -> Checkpoint {
    Checkpoint { offsets: vec![offset as i64], ..Checkpoint::default() }
}

fn contents(store: &TableStore, budget: usize) -> Vec<(u8, u8)> {
    let (mut found, mut from) = (Vec::new(), Some(Vec::new()));
    while let Some(start) = from {
        let page = store.page(&start, None, budget).unwrap();
        let mut block = Block::new(page.rows.clone()).unwrap();
        while let Some((_, stored)) = block.entry() {
            let mut keep = |record: crate::ksql::pull_executor::RawRecord<'_>| {
                found.push((record.key.unwrap()[0], record.value[0]));
                Ok(())
            };
            row::visit(&page.rows, stored, &mut keep).unwrap();
            block.advance().unwrap();
        }
        from = page.next;
    }
    found
}

#[test]
fn it_equals_a_map_through_flushes_merges_and_crashes() {
    let directory = tempfile::tempdir().unwrap();
    let open = || TableStore::open(directory.path().join("shard"));
    let (mut store, mut model, mut log, mut seed) = (open(), BTreeMap::new(), Vec::new(), 7_u64);
    let mut random = |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % below
    };
    for offset in 0..1500 {
        let (key, value) = (random(200) as u8, (random(4) > 0).then_some(offset as u8));
        log.push((key, value, 0, random(100) as i64));
        apply(&store, offset, log[offset]);
        model.insert(key, value);
        match random(40) {
            0 | 1 => store.flush(checkpoint(offset + 1)).unwrap(),
            2 => store.compact().unwrap(),
            3 => {
                store = open();
                let start = store.checkpoint().offsets.first().map_or(0, |offset| *offset as usize);
                (start..=offset).for_each(|offset| apply(&store, offset, log[offset]));
            }
            4 | 5 => {
                let expected: Vec<_> =
                    model.iter().filter_map(|(key, value)| Some((*key, (*value)?))).collect();
                assert_eq!(contents(&store, random(300) as usize), expected, "at {offset}");
            }
            _ => {}
        }
    }
    store.compact().unwrap();
    assert!((2..12).contains(&fs::read_dir(directory.path().join("shard")).unwrap().count()));
}

#[test]
fn across_partitions_the_latest_timestamp_wins_and_expired_rows_are_hidden() {
    let directory = tempfile::tempdir().unwrap();
    let store = TableStore::open(directory.path().join("shard"));
    let records = [
        (1, Some(10), 0, 9),
        (2, Some(20), 0, 1),
        (1, Some(11), 1, 5),
        (2, None, 1, 2),
        (3, Some(30), 0, 9),
        (3, Some(31), 0, 1),
    ];
    for (offset, record) in records.into_iter().enumerate() {
        apply(&store, offset, record);
        store.flush(checkpoint(offset + 1)).unwrap();
    }
    assert_eq!(contents(&store, 100), [(1, 10), (3, 31)]);
    store.compact().unwrap();
    assert_eq!(contents(&store, 100), [(1, 10), (3, 31)]);
    store.expire_below(&[1, 0]);
    assert_eq!(contents(&store, 100), [(3, 31)]);
}

#[test]
fn a_shard_with_a_missing_run_starts_over() {
    let directory = tempfile::tempdir().unwrap();
    let store = TableStore::open(directory.path().join("shard"));
    apply(&store, 0, (1, Some(1), 0, 0));
    store.flush(checkpoint(1)).unwrap();
    fs::remove_file(store.path(0)).unwrap();
    assert_eq!(TableStore::open(store.directory).checkpoint(), Checkpoint::default());
}
