//! Translates the patterns of `to_char`, `to_date` and `to_timestamp` to those of `strftime`, which DataFusion uses.

use crate::error::{Error, Result};

/// Longer ones first. Each also in lower case.
const NUMBERS: [(&str, &str); 16] = [
    ("YYYY", "%Y"),
    ("IYYY", "%G"),
    ("HH24", "%H"),
    ("HH12", "%I"),
    ("DDD", "%j"),
    ("YY", "%y"),
    ("MM", "%m"),
    ("DD", "%d"),
    ("HH", "%I"),
    ("MI", "%M"),
    ("SS", "%S"),
    ("MS", "%3f"),
    ("US", "%6f"),
    ("IW", "%V"),
    ("ID", "%u"),
    ("Q", "%q"),
];
const WORDS: [(&str, &str); 10] = [
    ("FMMonth", "%B"),
    ("FMDay", "%A"),
    ("FMDD", "%-d"),
    ("FMMM", "%-m"),
    ("Mon", "%b"),
    ("Dy", "%a"),
    ("AM", "%p"),
    ("PM", "%p"),
    ("am", "%P"),
    ("pm", "%P"),
];

pub(super) fn translate(pattern: &str) -> Result<String> {
    let (mut out, mut rest) = (String::new(), pattern);
    while let Some(letter) = rest.chars().next() {
        let number =
            NUMBERS.iter().find(|(own, _)| rest.starts_with(own) || rest.starts_with(&own.to_lowercase()));
        let field = number.or(WORDS.iter().find(|(own, _)| rest.starts_with(own)));
        if let Some((own, translated)) =
            field.filter(|_| !["SSSS", "ssss", "Month"].iter().any(|other| rest.starts_with(other)))
        {
            out += translated;
            rest = &rest[own.len()..];
        } else if let Some((text, after)) = rest.strip_prefix('"').and_then(|quoted| quoted.split_once('"')) {
            out += &text.replace('%', "%%");
            rest = after;
        } else if letter.is_ascii_alphabetic() || letter == '%' {
            return Err(Error::unsupported(format!("\"{rest}\" in the date pattern \"{pattern}\"")));
        } else {
            out.push(letter);
            rest = &rest[letter.len_utf8()..];
        }
    }
    Ok(out)
}

/// Adds the fields to a translated pattern without which parsing fails or ignores the time. Returns the text of their defaults.
pub(super) fn complete(pattern: &mut String) -> String {
    const NEEDED: [(&[&str], &str); 5] = [
        (&["%m", "%-m", "%b", "%B", "%j", "%V"], "1"),
        (&["%d", "%-d", "%j", "%V"], "1"),
        (&["%H", "%I"], "0"),
        (&["%p", "%P", "%H"], "AM"),
        (&["%M"], "0"),
    ];
    let mut defaults = String::new();
    for (fields, default) in NEEDED {
        if !fields.iter().any(|field| pattern.contains(field)) {
            pattern.extend([" ", fields[0]]);
            defaults.extend([" ", default]);
        }
    }
    defaults
}
