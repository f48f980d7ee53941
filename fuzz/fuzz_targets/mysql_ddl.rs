//! MySQL and MariaDB DDL. The input is a byte that selects the server and the `sql_mode`, and statements that NUL separates.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Some((flags, statements)) = data.split_first() else { return };
    let sql_mode = u64::from(flags & 5) | u64::from(flags & 2) << 19;
    connectors::mysql_ddl(flags & 8 != 0, sql_mode, &String::from_utf8_lossy(statements));
});
