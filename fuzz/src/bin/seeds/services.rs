//! Seeds of the MySQL binlog, syslog and Avro targets.

use std::io;

use crate::save;

pub fn write() -> io::Result<()> {
    save("syslog", "rfc5424", br#"<165>1 2024-05-06T07:08:09.123+02:00 host app 12 id [a@1 b="c\]"] text"#)?;
    save("syslog", "rfc3164", b"<34>May  6 07:08:09 host app[12]: text")?;

    let scalars = [&b"\x00\x01\x02\x04"[..], &[0; 12], b"\x02a\x02bcd\x02\x02\x7f\x06"].concat();
    save("avro", "scalars", &scalars)?;
    save("avro", "containers", b"\x01\x02\x02k\x06\x00\x02\x08\x04\x02v\x00\x00")?;
    save("avro", "recursive", b"\x02\x04\x00\x02\x00\x00")?;

    let sql = b"CREATE TABLE t (a INT PRIMARY KEY, b VARCHAR(9), c JSON, d DECIMAL(4, 2))";
    let query = [&[0; 8][..], b"\x01\0\0\0\0d\0", sql].concat();
    let table_map = b"\x01\0\0\0\0\0\0\0\x01d\0\x01t\0\x04\x03\x0f\xf5\xf6\x05\x24\0\x04\x04\x02\x0e";
    let metadata = b"\x01\x01\0\x02\x01\x2d\x04\x08\x01a\x01b\x01c\x01d\x08\x01\0";
    let row = b"\0\x07\0\0\0\x02hi\x02\0\0\0\x04\x01\x8c\x22";
    save("mysql_binlog", "minimal", &fuzz::join(&[&query, table_map, row]))?;
    save("mysql_binlog", "full", &fuzz::join(&[&[], &[&table_map[..], metadata].concat(), row]))
}
