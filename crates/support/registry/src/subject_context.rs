//! Subject names and their contexts: `orders` is in the default context, `:.dev:orders` in `.dev`.

/// Splits a subject into its context, which is empty for the default one, and its name.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    if !subject.starts_with(":.") {
        return ("", subject);
    }
    let (context, name) = subject[1..].split_once(':').unwrap_or((&subject[1..], ""));
    (if context == "." { "" } else { context }, name)
}

/// Returns the stored spelling of a subject. A subject that names no context gets `context`.
pub(crate) fn qualified(context: &str, subject: &str) -> String {
    match if subject.starts_with(":.") { split(subject) } else { (context, subject) } {
        ("" | ".", name) => name.to_owned(),
        (context, name) => format!(":{context}:{name}"),
    }
}

/// Whether a subject matches `subjectPrefix`. An empty prefix and `:*:` span all contexts.
pub(crate) fn has_prefix(subject: &str, prefix: &str) -> bool {
    let (context, name) = split(subject);
    match prefix.strip_prefix(":*:") {
        Some(prefix) => name.starts_with(prefix),
        None => prefix.is_empty() || split(prefix).0 == context && name.starts_with(split(prefix).1),
    }
}

/// The topic whose ACLs apply to a subject.
pub fn topic_of(subject: &str) -> &str {
    let name = split(subject).1;
    name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).unwrap_or(name)
}
