//! Runs seeds of the cluster worlds. None may violate an invariant.

use sim::plan::{Mode, Options};
use sim::run::{Outcome, Run, run_in};
use sim::{cluster, groups};

/// Regression seeds, each with the bug that it found.
const FOUND_IN_GROUPS: &str = include_str!("found_in_groups.txt");
const FOUND_IN_CLUSTERS: &str = include_str!("found_in_clusters.txt");
const FOUND_IN_TIERING: &str = include_str!("found_in_tiering.txt");
const FOUND_IN_CONTROLLERS: &str = include_str!("found_in_controllers.txt");
/// Few enough to keep the suite fast. For long runs, use
/// `cargo run --profile quick -p sim -- --world groups --seeds 0..5000`, and likewise for the other worlds.
const CLUSTERS: u64 = 4;

fn run<W: Run>(seed: u64) -> Outcome<W::Counts> {
    run_in::<W>(&Options { seed, mode: None, steps: W::STEPS, trace: false })
}

fn group(seed: u64) -> Outcome<groups::Counts> {
    run::<groups::World>(seed)
}

fn cluster(seed: u64) -> Outcome<cluster::Counts> {
    run::<cluster::World>(seed)
}

fn check<C>(seed: u64, outcome: Outcome<C>) {
    if let Some(violation) = outcome.violation {
        for (number, line) in &outcome.tail {
            println!("{number:6} {line}");
        }
        panic!("seed {seed}: {violation}");
    }
}

fn check_found<C>(found: &str, run: fn(u64) -> Outcome<C>) {
    for line in found.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let seed = line.split_ascii_whitespace().next().and_then(|seed| seed.parse().ok());
        let seed = seed.unwrap_or_else(|| panic!("'{line}' is not: seed what"));
        check(seed, run(seed));
    }
}

#[test]
fn what_groups_broke_once_stays_mended() {
    check_found(FOUND_IN_GROUPS, group);
}

#[test]
fn the_same_seed_gives_the_same_groups() {
    testkit::long_test!(Groups);
    let [one, again, other] = [1, 1, 2].map(|seed| group(seed).hash);
    assert!(one == again && one != other);
}

#[test]
fn groups_keep_their_promises_through_crashes_and_failed_appends() {
    testkit::long_test!(Groups);
    let mut counts = groups::Counts::default();
    for seed in 0..2 * CLUSTERS {
        let outcome = group(seed);
        counts += outcome.counts;
        check(seed, outcome);
    }
    assert!(counts.crashes > 10 && counts.lives > 20 && counts.asked > 2000, "{counts}");
    assert!(counts.failed * 100 >= counts.appends * 10 && counts.compacted > 0, "{counts}");
}

#[test]
fn clusters_keep_their_promises() {
    (0..CLUSTERS).for_each(|seed| check(seed, cluster(seed)));
}

#[test]
fn clusters_keep_their_promises_with_a_journal() {
    testkit::long_test!(Storage);
    for seed in 0..CLUSTERS {
        let options = Options { seed, mode: Some(Mode::Journal), steps: cluster::World::STEPS, trace: false };
        check(seed, run_in::<cluster::World>(&options));
    }
}

#[test]
fn clusters_keep_their_promises_when_they_replicate_through_the_store() {
    testkit::long_test!(Tiering);
    let worlds =
        [run_in::<cluster::World>, run_in::<cluster::Transactions>, run_in::<cluster::queues::World>];
    let mut downloads = 0;
    for (seed, run) in (0..6).zip(worlds.iter().cycle()) {
        let outcome =
            run(&Options { seed, mode: Some(Mode::Relay), steps: cluster::World::STEPS, trace: false });
        downloads += outcome.counts.relay_downloads;
        check(seed, outcome);
    }
    assert!(downloads > 50, "{downloads}");
}

#[test]
fn a_late_fetch_of_another_fetcher_keeps_no_follower_out_of_the_isr() {
    let options = Options { seed: 15, mode: Some(Mode::Relay), steps: cluster::World::STEPS, trace: false };
    check(15, run_in::<cluster::queues::World>(&options));
}

/// In these seeds a follower repeats its offset before and after a download that times out.
#[test]
fn a_failed_download_starts_no_scrub() {
    for seed in [1146, 1242] {
        check(seed, run::<cluster::relay::World>(seed));
    }
}

/// In these seeds a partition leaves a follower's fetch session for a moment.
#[test]
fn records_travel_through_the_store_while_a_follower_waits_for_its_disk() {
    for seed in [303, 409] {
        check(seed, run::<cluster::relay::World>(seed));
    }
}

#[test]
fn a_slow_or_broken_store_only_delays_writes_and_repeats_by_seed() {
    testkit::long_test!(Tiering);
    let mut hashes = Vec::new();
    for seed in (0..CLUSTERS).chain([0]) {
        let outcome = run::<cluster::relay::World>(seed);
        hashes.push(outcome.hash);
        check(seed, outcome);
    }
    assert!(hashes.first() == hashes.last() && hashes[0] != hashes[1]);
}

#[test]
fn several_controllers_keep_their_promises() {
    testkit::long_test!(Replication);
    (0..CLUSTERS).for_each(|seed| check(seed, run::<cluster::Controllers>(seed)));
}

#[test]
fn transactions_keep_their_promises() {
    (0..CLUSTERS).for_each(|seed| check(seed, run::<cluster::Transactions>(seed)));
}

#[test]
fn share_groups_keep_their_promises() {
    testkit::long_test!(Groups);
    let mut accepted = 0;
    // A run may accept almost nothing, so the total needs more seeds than the other worlds.
    for seed in 0..3 * CLUSTERS {
        let outcome = run::<cluster::queues::World>(seed);
        accepted += outcome.counts.accepted;
        check(seed, outcome);
    }
    assert!(accepted > 300, "{accepted}");
}

#[test]
fn tiered_topics_keep_their_records() {
    testkit::long_test!(Tiering);
    let mut remote_records = 0;
    for seed in 0..CLUSTERS {
        let outcome = run::<cluster::tiering::World>(seed);
        remote_records += outcome.counts.remote_records;
        check(seed, outcome);
    }
    assert!(remote_records > 100, "{remote_records}");
}

#[test]
fn restores_bring_back_what_was_backed_up() {
    testkit::long_test!(Tiering);
    let mut counts = cluster::recovery::Counts::default();
    for seed in 0..2 * CLUSTERS {
        let outcome = run::<cluster::recovery::World>(seed);
        counts += outcome.counts;
        check(seed, outcome);
    }
    assert!(counts.restores >= 2 * CLUSTERS && counts.interruptions > 0 && counts.compared > 100, "{counts}");
}

#[test]
fn a_restore_allows_for_records_that_were_deleted_between_the_backup_and_their_upload() {
    check(4520, run::<cluster::recovery::World>(4520));
}

#[test]
fn the_same_seed_gives_the_same_recovery() {
    testkit::long_test!(Tiering);
    let [one, again, other] = [1, 1, 2].map(|seed| run::<cluster::recovery::World>(seed).hash);
    assert!(one == again && one != other);
}

#[test]
fn what_clusters_broke_once_stays_mended() {
    check_found(FOUND_IN_CLUSTERS, cluster);
    check_found(FOUND_IN_CONTROLLERS, run::<cluster::Controllers>);
    check_found(FOUND_IN_TIERING, run::<cluster::tiering::World>);
}

#[test]
fn the_same_seed_gives_the_same_cluster() {
    testkit::long_test!(Replication);
    let [one, again, other] = [1, 1, 2].map(|seed| cluster(seed).hash);
    assert!(one == again && one != other);
}

#[test]
fn mirrors_keep_their_promises_and_repeat_by_seed() {
    testkit::long_test!(Mirrors);
    let mut hashes = Vec::new();
    for seed in (0..6).chain([0]) {
        let outcome = run::<cluster::mirrors::World>(seed);
        hashes.push(outcome.hash);
        check(seed, outcome);
    }
    assert!(hashes[0] == hashes[6] && hashes[0] != hashes[1]);
}

#[test]
fn a_power_loss_after_a_reversal_reopens_no_transaction() {
    check(2219, run::<cluster::mirrors::World>(2219));
}

#[test]
fn a_copy_that_is_deleted_and_created_again_halts_no_node_that_has_missed_it() {
    check(757, run::<cluster::mirrors::World>(757));
}

#[test]
fn a_power_loss_right_after_a_quarantine_reports_no_shortened_files() {
    check(144, run::<cluster::mirrors::World>(144));
}

#[test]
fn a_restarting_coordinator_hides_no_group_that_has_missed_records() {
    check(1098, run::<cluster::mirrors::World>(1098));
}

#[test]
fn schema_validation_keeps_its_promises_and_repeats_by_seed() {
    testkit::long_test!(Schemas);
    let mut counts = cluster::schemas::Counts::default();
    let mut hashes = Vec::new();
    for seed in (0..20).chain([0]) {
        let outcome = run::<cluster::schemas::World>(seed);
        counts += outcome.counts;
        hashes.push(outcome.hash);
        check(seed, outcome);
    }
    assert!(hashes[0] == hashes[20] && hashes[0] != hashes[1]);
    assert!(counts.acked > 100 && counts.refused > 20 && counts.retried > 20, "{counts}");
    assert!(counts.crashes > 0 && counts.fenced > 0, "{counts}");
}

#[test]
fn a_transactions_second_batch_gets_the_retriable_error_of_its_first() {
    check(178, run::<cluster::schemas::World>(178));
}
