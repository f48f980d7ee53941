//! Reads a `.proto` file with those that it imports.

use std::collections::BTreeSet;
use std::path::Path;

use operations::Result;
use operations::records::ProtoFile;

use crate::io_error;

/// Reads a `.proto` file and its imports. Each import is looked for in the file's directory and in the directories
/// above it.
pub(crate) fn read(path: &Path) -> Result<ProtoFile> {
    let (path, mut file) = (path.canonicalize().map_err(io_error(path))?, ProtoFile::default());
    file.text = read_with_imports(&path, &mut BTreeSet::new(), &mut file.imports)?;
    Ok(file)
}

fn read_with_imports(
    path: &Path,
    seen: &mut BTreeSet<String>,
    imports: &mut Vec<(String, String)>,
) -> Result<String> {
    let text = terminal::configuration::read_text(path).map_err(io_error(path))?;
    let statements =
        text.split([';', '\n', '\r']).filter_map(|statement| statement.trim().strip_prefix("import"));
    for name in statements.filter_map(|rest| rest.split(['"', '\'']).nth(1)) {
        // An import that is not found is skipped: the parser has the well-known files built in, and reports any other
        // missing file.
        if let Some(found) =
            path.ancestors().skip(1).map(|directory| directory.join(name)).find(|file| file.is_file())
            && seen.insert(name.to_owned())
        {
            let imported = read_with_imports(&found, seen, imports)?;
            imports.push((name.to_owned(), imported));
        }
    }
    Ok(text)
}
