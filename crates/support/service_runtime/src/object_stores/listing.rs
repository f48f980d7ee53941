//! Removes the keys that object_store cannot address from a listing.
//!
//! The stores allow any key. object_store fails a whole listing if one key has `//`, `..` or a control character, and
//! takes `/a` and `a/` for the key `a`.

use object_store::path::Path;

/// The names of a listing's elements.
pub(super) struct Format {
    object: &'static str,
    key: &'static str,
    size: &'static str,
    directory: &'static str,
    prefix: &'static str,
}

impl Format {
    /// Returns the format of the response, if this query requests a listing.
    pub(super) fn of(query: &str) -> Option<Self> {
        let [object, key, size, directory, prefix] = query.split('&').find_map(|pair| match pair {
            "list-type=2" => Some(["Contents", "Key", "Size", "CommonPrefixes", "Prefix"]),
            "comp=list" => Some(["Blob", "Name", "Content-Length", "BlobPrefix", "Name"]),
            _ => None,
        })?;
        Some(Self { object, key, size, directory, prefix })
    }

    /// Returns the listing without the entries that object_store cannot address, and the keys of the removed objects
    /// that have content.
    pub(super) fn addressable(&self, xml: &str) -> (String, Vec<String>) {
        let mut skipped = Vec::new();
        // Azure percent-encodes a name that XML cannot hold. Such a name gets a control character here, so that it is
        // removed.
        let xml = retain(&xml.replace("<Name Encoded=\"true\">", "<Name>\0"), self.object, |entry| {
            let key = text(entry, self.key);
            let is_kept = Path::parse(&key).is_ok_and(|path| path.as_ref() == key);
            skipped.extend((!is_kept && text(entry, self.size) != "0").then_some(key));
            is_kept
        });
        (retain(&xml, self.directory, |entry| Path::parse(text(entry, self.prefix)).is_ok()), skipped)
    }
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

/// Splits XML at the first element with this name: into the text before it, its content, and the text after it.
fn split<'a>(xml: &'a str, name: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let (before, rest) = xml.split_once(&format!("<{name}>"))?;
    let (content, after) = rest.split_once(&format!("</{name}>"))?;
    Some((before, content, after))
}

/// Returns the unescaped content of the first element with this name. An entity that XML forbids, such as `&#0;`,
/// yields a control character.
fn text(xml: &str, name: &str) -> String {
    let content = split(xml, name).map_or("", |(_, content, _)| content);
    quick_xml::escape::unescape(content).map_or_else(|_| content.replace("&#", "\0&#"), Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_that_cannot_be_addressed_are_reported() {
        let blob = |name| format!("<Blob><Name{name}</Name><Content-Length>1</Content-Length></Blob>");
        let xml = [">a//b", ">a/b", ">a/", " Encoded=\"true\">%01"].map(blob).concat();
        let (kept, skipped) = Format::of("restype=container&comp=list").unwrap().addressable(&xml);
        assert_eq!(kept, blob(">a/b"));
        assert_eq!(skipped, ["a//b", "a/", "\0%01"]);
    }
}
