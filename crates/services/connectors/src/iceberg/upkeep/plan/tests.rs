//! Plans for tables of any size, without their files.

use super::*;

fn file(name: &str, content: Content, sequence: i64, rows: u64) -> LiveFile {
    let partition = Partition { spec_id: 0, values: Struct::empty() };
    LiveFile {
        path: format!("{name}{sequence}"),
        content,
        partition,
        sequence,
        rows,
        bytes: rows * 32,
        ids: Bounds::Unknown,
        is_parquet: true,
        positions: OnceLock::new(),
    }
}

fn data(sequence: i64, rows: u64) -> File {
    file("d", Content::Data, sequence, rows).into()
}

fn equality(sequence: i64, rows: u64) -> File {
    file("e", Content::Equality { columns: vec![1], is_global: false }, sequence, rows).into()
}

/// Returns a file of position deletes that deletes the given number of rows of each target.
fn positions(sequence: i64, rows: u64, targets: &[&str]) -> File {
    let mut deleted = RoaringTreemap::new();
    deleted.insert_range(0..rows);
    let positions =
        Positions::from_iter(targets.iter().map(|target| ((*target).to_owned(), deleted.clone())));
    let content = Content::Positions { target: None };
    LiveFile { positions: positions.into(), ..file("p", content, sequence, rows * targets.len() as u64) }
        .into()
}

fn plan(files: &[File], activity: Activity) -> Vec<Job> {
    let sequence = files.iter().map(|file| file.sequence).max().unwrap();
    Planner { target_bytes: TARGET_BYTES_MAX, sequence, activity }.jobs(files)
}

#[track_caller]
fn check(files: &[File], activity: Activity, expected: &str) {
    let mut steps = Vec::new();
    for job in plan(files, activity) {
        steps.extend(job.merges.iter().map(|merge| format!("merge {}", merge.len())));
        steps.extend(job.scans.iter().map(|input| format!("scan {}", input.data.path)));
        steps.extend(job.obsolete.iter().map(|file| format!("drop {}", file.path)));
        steps.extend(job.deletes.files.iter().map(|file| format!("rewrite {}", file.path)));
        steps.extend(job.deletes.separate.iter().map(|path| format!("separate {path}")));
    }
    assert_eq!(steps.join(", "), expected);
}

#[test]
fn a_large_file_is_copied_only_when_a_third_is_deleted() {
    let large = || data(1, 900_000);
    check(&[large(), equality(2, 1)], Activity::Busy, "");
    check(&[large(), equality(2, 1), data(2, 1)], Activity::Quiet, "scan d1, drop e2");
    check(&[large(), positions(2, 299_999, &["d1"])], Activity::Idle, "");
    check(&[large(), positions(2, 300_000, &["d1"])], Activity::Busy, "merge 1, rewrite p2");
    check(&[large(), positions(2, 1, &["d1", "gone"])], Activity::Busy, "rewrite p2");
    check(&[data(1, 3), positions(2, 3, &["d1"])], Activity::Quiet, "");
}

#[test]
fn position_deletes_merge_and_then_move_to_a_file_for_each_data_file() {
    let table = |deletes: Vec<File>| [vec![data(1, 9_000_000), data(2, 9_000_000)], deletes].concat();
    let of_commits =
        |count: i64, rows| Vec::from_iter((0..count).map(|index| positions(10 + index, rows, &["d1", "d2"])));
    let outcome = |deletes| {
        let jobs = plan(&table(deletes), Activity::Busy);
        jobs.first().map(|job| (job.deletes.files.len(), job.deletes.separate.len()))
    };
    assert_eq!(outcome(of_commits(7, 100)), None);
    assert_eq!(outcome(of_commits(8, 100)), Some((8, 0)));
    assert_eq!(outcome(of_commits(8, 2000)), Some((8, 2)));
    // A file of its own is rewritten only to grow by an eighth.
    assert_eq!(
        outcome(
            [of_commits(8, 2000), vec![positions(5, 128_000, &["d1"]), positions(6, 129_000, &["d2"])]]
                .concat()
        ),
        Some((9, 1))
    );
}

#[test]
fn a_few_deletes_in_a_large_table_wait_for_more() {
    let huge = || data(1, 100_000_000);
    check(&[huge(), equality(2, 10)], Activity::Quiet, "");
    check(&[huge(), equality(2, 10)], Activity::Idle, "scan d1, drop e2");
    check(&[huge(), equality(2, 10), data(102, 1)], Activity::Busy, "scan d1, drop e2");
    let files: Vec<_> = (2..10).map(|sequence| data(sequence, 1)).chain([huge(), equality(5, 1)]).collect();
    check(&files, Activity::Busy, "merge 8");
    assert_eq!(plan(&files, Activity::Busy)[0].equality.len(), 1);
}

#[test]
fn tiny_files_merge_without_a_larger_one() {
    let files: Vec<_> = (2..20).map(|sequence| data(sequence, 1)).chain([data(1, 10_000)]).collect();
    check(&files, Activity::Busy, "merge 18");
}

#[test]
fn no_merge_spans_a_delete_that_it_does_not_apply() {
    let deletes = [equality(3, DELETE_ROWS_MAX), equality(10, 1)];
    let files: Vec<_> = (1..20).map(|sequence| data(sequence, 1)).chain(deletes).collect();
    check(&files, Activity::Busy, "merge 9, drop e3");
}

#[test]
fn only_new_rows_and_new_deletes_leave_a_rewrite_valid() {
    let files: Vec<_> = (2..10).map(|sequence| data(sequence, 1)).chain([data(1, 900_000)]).collect();
    let job = plan(&files, Activity::Busy).remove(0);
    for (added, is_valid) in [
        (data(10, 1), true),
        (equality(10, 1), true),
        (positions(10, 1, &["d1", "d2"]), true),
        (positions(5, 1, &["d2"]), false),
        (equality(5, 1), false),
    ] {
        assert_eq!(job.is_valid_for(&[files.clone(), vec![added]].concat()), is_valid);
    }
    assert!(!job.is_valid_for(&files[1..]));
}

#[test]
fn rows_are_copied_a_few_times_and_small_files_stay_few() {
    let mut random = testkit::Random::seeded();
    for rows_max in [1000, 20_000] {
        let mut files = Vec::new();
        let mut copied = 0;
        for sequence in 1..=2000 {
            files.push(data(sequence, 1 + random.below(rows_max) as u64));
            for merge in plan(&files, Activity::Busy).into_iter().flat_map(|job| job.merges) {
                let merged = rows(merge.iter().map(|input| &input.data));
                files.retain(|file| merge.iter().all(|input| input.data.path != file.path));
                files.push(data(merge.last().unwrap().data.sequence, merged));
                copied += merged;
            }
            assert!(files.iter().filter(|file| file.bytes < TARGET_BYTES_MAX / 2).count() <= 10);
        }
        assert!(copied < 8 * rows(&files), "{copied} copies of {} rows", rows(&files));
    }
}
