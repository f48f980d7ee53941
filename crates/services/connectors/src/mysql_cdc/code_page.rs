//! The server's own conversion tables for legacy character sets. These differ from the tables of the web, and text
//! from the binlog must read the same as from `SELECT`.

use std::collections::HashMap;

use connect::Result;

use super::connection::{Connection, text};

/// The characters by their bytes, as a big-endian number.
pub(super) struct CodePage(HashMap<u32, char>);

impl CodePage {
    /// Has the server convert every possible code of a character set.
    pub(super) async fn read(connection: &mut Connection, charset: &str) -> Result<Self> {
        assert!(Self::is_needed(charset), "the name goes into a query");
        let digits = (0..16).map(|digit| format!("SELECT {digit} d")).collect::<Vec<_>>().join(" UNION ALL ");
        let bytes = format!("(SELECT x.d * 16 + y.d i FROM ({digits}) x, ({digits}) y)");
        // Characters of three bytes begin with 0x8f.
        let codes = format!(
            "SELECT a.i * 256 + b.i n FROM {bytes} a, {bytes} b WHERE a.i = 0 OR a.i > 127 \
             UNION ALL SELECT 0x8f0000 + a.i * 256 + b.i FROM {bytes} a, {bytes} b WHERE a.i > 160 AND b.i > 160"
        );
        let character = format!("CHAR(n USING {charset})");
        let sql = format!(
            "SELECT n, CONVERT({character} USING utf8mb4) FROM ({codes}) codes WHERE CHAR_LENGTH({character}) = 1 AND LENGTH({character}) = LENGTH(CHAR(n))"
        );

        let rows = connection.query(&sql).await?;
        let entries =
            rows.iter().filter_map(|row| Some((text(row, 0).parse().ok()?, text(row, 1).parse().ok()?)));
        // The server returns a question mark for a code that it cannot convert.
        Ok(Self(entries.filter(|(code, character)| *character != '?' || *code == u32::from(b'?')).collect()))
    }

    pub(super) fn is_needed(charset: &str) -> bool {
        !charset.starts_with("utf")
            && !["ascii", "binary", "latin1", "ucs2"].contains(&charset)
            && charset.bytes().all(|byte| byte.is_ascii_alphanumeric())
    }

    /// Returns `None` if the table lacks a character.
    pub(super) fn decode(&self, bytes: &[u8]) -> Option<String> {
        let (mut text, mut code) = (String::with_capacity(bytes.len()), 0_u32);
        for byte in bytes {
            code = code.checked_mul(256)? | u32::from(*byte);
            if let Some(character) = self.0.get(&code) {
                text.push(*character);
                code = 0;
            }
        }
        (code == 0).then_some(text)
    }
}
