//! What differs on other systems: the portable fallbacks, file names that ignore case, and the other clouds' stores.

use testkit::ottla_path;

use crate::manual::run_isolated;

const START: &str = "start() { : > server.log; ottla server \"$@\" >> server.log 2>&1 & until grep -q serving server.log; do kill -0 $!; sleep 0.1; done; }";

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn a_portable_node_serves_its_records_and_services_after_a_kill() {
    testkit::long_test!(Tools);
    let script = r#"
        export OTTLA_PORTABLE=1
        printf '%s\n' ottla.services=sql ottla.http.address=127.0.0.1:9644 log.segment.bytes=1048576 > own
        echo ottla.services.memory.bytes=999999999 >> own
        start own; grep "no memory limit" server.log
        ottla topic create t -p 3
        seq -f '{"n":%g,"text":"'$(printf %02000d 0)'"}' 4000 | sort > records
        ottla produce t < records
        for round in recent recovered; do
          ottla consume t | sort | cmp - records
          ottla sql --execute 'SELECT SUM(n) FROM t;' | grep 8002000
          services=$(pgrep -P $!); kill -9 $!
          while ps -o stat= $services | grep -qv Z; do sleep 0.1; done
          start own
        done
        curl -sS localhost:9644/metrics"#;
    let Some(output) = run_isolated(tempfile::tempdir().unwrap().path(), &format!("{START}{script}")) else {
        return;
    };
    assert!(output.contains("ottla_ready") && !output.contains("process_cpu_seconds"), "{output}");
}

#[test]
fn topics_that_differ_in_case_are_refused_where_file_names_do_not() {
    let script = "
        start; ottla topic create orders a A; kill $!; wait
        ln -s meta.properties ottla-data/META.PROPERTIES
        start; ottla topic create Other; ottla topic create ORDERS || true";
    let Some(output) = run_isolated(tempfile::tempdir().unwrap().path(), &format!("{START}{script}")) else {
        return;
    };
    assert!(output.contains("'ORDERS' collides with topic 'orders'"), "{output}");
}

#[test]
fn a_partition_whose_log_cannot_be_created_is_unhealthy() {
    let script = "
        start; ottla topic create orders; ln -s orders-0 ottla-data/ORDERS-0
        ottla topic create ORDERS || true
        for attempt in $(seq 50); do ottla status || break; sleep 0.1; done";
    let Some(output) = run_isolated(tempfile::tempdir().unwrap().path(), &format!("{START}{script}")) else {
        return;
    };
    assert!(output.contains("ORDERS-0: the log could not be created"), "{output}");
}

#[test]
#[cfg_attr(not(feature = "services"), ignore = "needs the services")]
fn tiering_a_restore_and_the_connectors_work_on_azure_and_gcs() {
    testkit::long_test!(Tiering);
    let Some(output) = testkit::compat("faults/clouds/run", &[ottla_path()]) else { return };
    assert!(output.contains("azure: passed") && output.contains("gcs: passed"), "{output}");
}
