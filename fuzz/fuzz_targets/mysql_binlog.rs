//! MySQL and MariaDB binlog events. The input is the body of a query event, the body of a table map event,
//! and the row images of a rows event.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some([query, table_map, rows]) = fuzz::split(data) else { return };
    for is_mariadb in [false, true] {
        connectors::mysql_binlog(is_mariadb, query, table_map, rows);
    }
});
