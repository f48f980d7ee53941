//! Builds the paths and reads the responses of the REST APIs of the services.

use serde_json::Value as Json;

use crate::{Error, Result};

/// Encodes a name as one segment of a URL's path.
pub(crate) fn segment(name: &str) -> Result<String> {
    if ["", ".", ".."].contains(&name) {
        return Err(Error::invalid(format!("'{name}' is not a valid name.")));
    }
    Ok(http_server::encode_segment(name))
}

/// The items of a JSON array, or none if it is something else.
pub(crate) fn items(array: &Json) -> &[Json] {
    array.as_array().map_or(&[], Vec::as_slice)
}
