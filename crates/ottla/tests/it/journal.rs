//! `ottla.log.journal.enable` on a real node. The crate `storage` and the simulator cover the crash states.

use crate::mirroring::check;

/// Writes four records to each of three partitions, and takes the last three from their segments, as a power loss may.
const POWER_LOSS: &str = r#"
start west 9092 ottla.log.journal.enable=true; ottla topic create t --partitions 3 -c flush.messages=1
for p in 0 1 2; do ottla produce t first -p $p; cp west/t-$p/*0.log synced-$p; seq 3 | ottla produce t -p $p; done
kill -9 $!; wait $! || true
for p in 0 1 2; do cp synced-$p west/t-$p/*0.log; done; rm west/.ottla_incarnation
count() { ottla consume t | wc -l; }
"#;

#[test]
fn a_start_replays_the_journal_even_without_the_setting_and_a_clean_shutdown_removes_it() {
    check(&format!(
        r#"{POWER_LOSS}
start west 9092; says '^12$' count; kill $!; wait
start west 9092 ottla.log.journal.enable=true; ottla produce t a -p 0; ottla produce t c -p 0; ottla status; kill $!; wait
ls -a west >names; lacks journal names; ottla storage verify --directory west"#
    ));
}

#[test]
fn an_offline_repair_replays_the_journal_first() {
    testkit::long_test!(Storage);
    check(&format!(
        r#"{POWER_LOSS}
says 'is a journal' ottla storage verify --directory west
ottla storage repair --directory west >plan || true; says 'replay the journal' cat plan
ottla storage repair --directory west --execute >repaired; lacks LOST repaired
ls -a west >names; lacks journal names; start west 9092; says '^12$' count"#
    ));
}
