//! Removes the keys that object_store cannot address from a listing.
//!
//! S3 allows any key. object_store fails a whole listing for one with `//`, `..` or a control character, and takes `/a` and
//! `a/` for the key `a`.

use object_store::path::Path;

/// Returns the listing without such entries, and the keys of the removed objects that have content.
pub(super) fn addressable(xml: &str) -> (String, Vec<String>) {
    let mut skipped = Vec::new();
    let xml = retain(xml, "Contents", |entry| {
        let key = text(entry, "Key");
        let is_kept = Path::parse(&key).is_ok_and(|path| path.as_ref() == key);
        skipped.extend((!is_kept && text(entry, "Size") != "0").then_some(key));
        is_kept
    });
    (retain(&xml, "CommonPrefixes", |entry| Path::parse(text(entry, "Prefix")).is_ok()), skipped)
}

/// Keeps the elements with this name whose content is accepted.
fn retain(mut xml: &str, name: &str, mut accepts: impl FnMut(&str) -> bool) -> String {
    let mut kept = String::with_capacity(xml.len());
    while let Some((before, content, after)) = split(xml, name) {
        kept += if accepts(content) { &xml[..xml.len() - after.len()] } else { before };
        xml = after;
    }
    kept + xml
}

fn split<'a>(xml: &'a str, name: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let (before, rest) = xml.split_once(&format!("<{name}>"))?;
    let (content, after) = rest.split_once(&format!("</{name}>"))?;
    Some((before, content, after))
}

/// An entity that XML forbids, such as `&#0;`, is a control character.
fn text(xml: &str, name: &str) -> String {
    let content = split(xml, name).map_or("", |(_, content, _)| content);
    quick_xml::escape::unescape(content).map_or_else(|_| content.replace("&#", "\0&#"), Into::into)
}
