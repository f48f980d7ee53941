//! Syslog messages. Any text must yield a record, because an error would fail the source task.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    connectors::syslog_record(&String::from_utf8_lossy(data), 1_700_000_000_000)
        .expect("any text is a record");
});
