//! Seeded pseudo-random numbers, and the encoding of numbers in records and lines. No I/O.

/// 64 bits that depend on all three numbers (the finaliser of splitmix64).
pub(super) fn mix(seed: u64, number: u64, purpose: u64) -> u64 {
    let mut bits = seed
        .wrapping_add(number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
        .wrapping_add(purpose.wrapping_mul(0xd1b5_4a32_d192_ed03));
    bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ bits >> 31
}

/// A JSON object of these numbers: `{"meter":2,"round":3}`.
pub(super) fn to_json<const N: usize>(names: [&str; N], numbers: [u64; N]) -> String {
    let fields: Vec<String> =
        names.iter().zip(numbers).map(|(name, number)| format!(r#""{name}":{number}"#)).collect();
    format!("{{{}}}", fields.join(","))
}

/// Parses an object with exactly these fields, as `to_json` writes it.
pub(super) fn from_json<const N: usize>(names: [&str; N], json: &[u8]) -> Option<[u64; N]> {
    let text = std::str::from_utf8(json).ok()?;
    let mut fields = text.strip_prefix('{')?.strip_suffix('}')?.split(',');
    let mut numbers = [0; N];
    for (name, number) in names.iter().zip(&mut numbers) {
        let (key, value) = fields.next()?.split_once(':')?;
        if key.strip_prefix('"')?.strip_suffix('"')? != *name {
            return None;
        }
        *number = value.parse().ok()?;
    }
    fields.next().is_none().then_some(numbers)
}

/// Parses a line `word 1 2 3`, if it starts with `word` and has exactly `N` numbers.
pub(super) fn from_line<const N: usize>(word: &str, line: &str) -> Option<[u64; N]> {
    let mut words = line.strip_prefix(word)?.split_ascii_whitespace();
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = words.next()?.parse().ok()?;
    }
    words.next().is_none().then_some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_survive_their_record() {
        let names = ["a", "b"];
        assert_eq!(to_json(names, [1, u64::MAX]), r#"{"a":1,"b":18446744073709551615}"#);
        assert_eq!(from_json(names, br#"{"a":1,"b":18446744073709551615}"#), Some([1, u64::MAX]));
        for wrong in
            ["", "{}", r#"{"a":1}"#, r#"{"b":1,"a":2}"#, r#"{"a":-1,"b":2}"#, r#"{"a":1,"b":2,"c":3}"#]
        {
            assert_eq!(from_json(names, wrong.as_bytes()), None, "{wrong}");
        }
    }

    #[test]
    fn numbers_survive_their_line() {
        let check = |line, expect| assert_eq!(from_line("at", line), expect, "{line}");
        check("at 1 2", Some([1, 2]));
        check("at 1", None);
        check("at 1 2 3", None);
        check("by 1 2", None);
    }
}
