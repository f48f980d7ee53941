//! Which threads of a node wait for the disk, and the blocks that it allocates ahead.

use crate::mirroring::check;

#[test]
fn shards_and_network_threads_change_no_file() {
    check(
        r#"
printf '%s\n' log.dirs=data log.retention.check.interval.ms=100 log.initial.task.delay.ms=0 log.segment.delete.delay.ms=100 \
  log.cleaner.backoff.ms=50 log.cleaner.min.cleanable.ratio=0 log.roll.ms=1 >own
calls='/^(open|openat|rename.*|unlink.*|rmdir|mkdir.*|fsync|fdatasync|ftruncate|fallocate)$'
strace -f --seccomp-bpf --decode-pids=comm -y -e "trace=$calls" -o trace ottla server own 2>server.log &
says serving cat server.log
ottla topic create expired --partitions 3 -c retention.ms=1; ottla topic create compacted --partitions 3 -c cleanup.policy=compact
written() { for topic in expired compacted; do seq 5 | ottla produce $topic -k key; done; cat trace; }
says 'unlink.*/expired-./[0-9]+\.log\.deleted' written
says 'rename.*/compacted-./[0-9]+\.log\.swap' written
ottla topic delete compacted --yes
says '(rmdir|AT_REMOVEDIR).*-delete|-delete.*AT_REMOVEDIR' cat trace
grep -E '/(expired|compacted)-[0-9]' trace | awk '!/open(at)?\(/ || /O_CREAT/' >changes
grep -q '^[0-9]*<files-' changes; grep -q '^[0-9]*<remover-' changes
lacks '^[0-9]+<(shard|network)' changes"#,
    );
}

#[test]
fn only_a_busy_partition_has_blocks_ahead_and_only_while_its_node_runs() {
    testkit::long_test!(Storage);
    check(
        r#"
spare_mib() { echo $(( ($(stat -c '%b * %B - %s' west/$1-0/*0.log)) >> 20 )); }
burst() { ottla kafka-producer-perf-test --topic busy --num-records 100 --record-size 65536 --throughput -1 --bootstrap-server 127.0.0.1:9092 >/dev/null; spare_mib busy; }
ahead='^([2-9]|[0-9]{2,})$'
start west 9092; ottla topic create busy quiet --partitions 1; ottla produce quiet x
for signal in KILL TERM; do
  says "$ahead" burst; test $(spare_mib quiet) = 0
  end=$(offsets busy); kill -$signal $!; wait $! || true
  test $signal = KILL || test $(spare_mib busy) = 0
  start west 9092; test $(spare_mib busy) = 0; test "$(offsets busy)" = "$end"
done
kill $!; wait; OTTLA_PORTABLE=1 start west 9092; burst; burst; test $(burst) = 0"#,
    );
}
