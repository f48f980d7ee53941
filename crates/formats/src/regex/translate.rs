//! Rewrites a Java pattern where `fancy-regex` has another syntax or meaning.

pub(super) type Input<'a> = std::iter::Peekable<std::str::Chars<'a>>;

/// The end of input, or the position before its final line terminator.
pub(super) const END: &str = r"(?=\r?\n?\z)";

const POSIX: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
    "XDigit", "Space",
];

#[derive(Clone, Copy, Default)]
struct Flags {
    dot_all: bool,
    multiline: bool,
    unicode: bool,
}

/// Returns a Java pattern in the syntax of `fancy-regex`. `dollar` replaces `$` outside multiline mode.
pub(super) fn translate(pattern: &str, dollar: &str) -> String {
    let (mut input, mut output) = (pattern.chars().peekable(), String::new());

    // `outer` has the flags to restore at the end of each open group. `class_depth` counts the open character classes.
    let (mut flags, mut outer, mut class_depth) = (Flags::default(), Vec::new(), 0_usize);
    while let Some(next) = input.next() {
        match next {
            '\\' => output.push_str(&escape(&mut input, flags)),
            '[' => {
                class_depth += 1;
                output.push('[');
                output.extend(input.next_if_eq(&'^'));

                // In Java, a `]` at the start of a class is a member, and does not close it.
                output.extend(input.next_if_eq(&']').map(literal));
            }
            ']' if class_depth > 0 => {
                class_depth -= 1;
                output.push(']');
            }

            // In a class, `--`, `~~` and `[:` have meanings in `fancy-regex` that Java lacks, so these characters are
            // escaped.
            '-' if class_depth > 0 && output.ends_with([']', '-']) => output.push_str(&literal(next)),
            '~' | ':' if class_depth > 0 => output.push_str(&literal(next)),
            _ if class_depth > 0 => output.push(next),
            '(' => {
                let before = flags;

                // Inline flags such as `(?i)` leave no group open.
                let (opening, is_open) = group(&mut input, &mut flags);
                output.push_str(&opening);
                outer.extend(is_open.then_some(before));
            }
            ')' => {
                flags = outer.pop().unwrap_or(flags);
                output.push(')');
            }
            '.' if !flags.dot_all => output.push_str(r"[^\n\r\x{85}\x{2028}\x{2029}]"),
            '$' if !flags.multiline => output.push_str(dollar),
            _ => output.push(next),
        }
    }
    output
}

/// Reads inline flags after `(`. Returns the translation, and whether a group stays open.
fn group(input: &mut Input<'_>, flags: &mut Flags) -> (String, bool) {
    if input.next_if_eq(&'?').is_none() {
        return ("(".to_owned(), true);
    }

    let (mut kept, mut on) = (String::new(), true);
    while let Some(flag) = input.next_if(|flag| "idmsuxU-".contains(*flag)) {
        match flag {
            '-' => on = false,
            's' => flags.dot_all = on,
            'm' => flags.multiline = on,
            'U' => flags.unicode = on,
            _ => {}
        }
        kept.extend("imsx-".contains(flag).then_some(flag));
    }

    match (kept.trim_end_matches('-'), input.next_if_eq(&')')) {
        ("", Some(_)) => (String::new(), false),
        (kept, Some(_)) => (format!("(?{kept})"), false),
        (kept, None) => (format!("(?{kept}"), true),
    }
}

fn literal(character: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(character))
}

/// Reads what follows a backslash, and returns its translation.
fn escape(input: &mut Input<'_>, flags: Flags) -> String {
    let Some(letter) = input.next() else { return "\\".to_owned() };
    let class = |members: &str| format!("[{}{members}]", if letter.is_ascii_uppercase() { "^" } else { "" });
    match letter {
        // Without the Unicode flag, Java's `\d`, `\w` and `\s` match only ASCII, whereas those of `fancy-regex` match
        // Unicode.
        'd' | 'D' if !flags.unicode => class("0-9"),
        'w' | 'W' if !flags.unicode => class("0-9A-Za-z_"),
        's' | 'S' if !flags.unicode => class(r"\x20\t-\r"),
        'h' | 'H' => class(r"\t\x{180e}\p{Zs}"),
        'v' | 'V' => class(r"\n-\r\x{85}\x{2028}\x{2029}"),
        'R' => r"(?:\r\n|[\n-\r\x{85}\x{2028}\x{2029}])".to_owned(),
        'Z' => END.to_owned(),
        'p' | 'P' if input.next_if_eq(&'{').is_some() => {
            let name: String = input.take_while(|next| *next != '}').collect();
            if POSIX.contains(&name.as_str()) {
                return class(&format!("[:{}:]", name.to_ascii_lowercase()));
            }
            class(&format!(r"\p{{{}}}", name.trim_start_matches("Is").trim_start_matches("java")))
        }
        'Q' => {
            let mut quoted = String::new();
            while let Some(next) = input.next()
                && !(next == '\\' && input.next_if_eq(&'E').is_some())
            {
                quoted.push_str(&literal(next));
            }
            quoted
        }

        // `\0` starts an octal code, and `\cX` is the control character of X.
        '0' => {
            let digits = std::iter::from_fn(|| input.next_if(|next| next.is_digit(8))?.to_digit(8));
            format!(r"\x{{{:x}}}", digits.take(3).fold(0, |code, digit| code * 8 + digit))
        }
        'c' => format!(r"\x{{{:x}}}", input.next().map_or(0, u32::from) ^ 64),
        _ if letter.is_ascii_alphanumeric() => format!("\\{letter}"),
        _ => literal(letter),
    }
}
