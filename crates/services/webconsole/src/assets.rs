//! Serves the embedded files.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

macro_rules! embed {
    ($($path:literal,)*) => { &[$(($path, include_str!(concat!("../assets/", $path))),)*] };
}

const FILES: &[(&str, &str)] = embed![
    "index.html",
    "app.css",
    "app.js",
    "icon.svg",
    "lib/api.js",
    "lib/chart.js",
    "lib/diff.js",
    "lib/dom.js",
    "lib/format.js",
    "lib/forms.js",
    "lib/layout.js",
    "lib/table.js",
    "pages/access.js",
    "pages/brokers.js",
    "pages/clients.js",
    "pages/configs.js",
    "pages/connector-classes.js",
    "pages/connector-form.js",
    "pages/connectors.js",
    "pages/find.js",
    "pages/getting-started.js",
    "pages/groups.js",
    "pages/lineage.js",
    "pages/overview.js",
    "pages/queries.js",
    "pages/record-details.js",
    "pages/record-dialogs.js",
    "pages/record-list.js",
    "pages/record-scans.js",
    "pages/records.js",
    "pages/schemas.js",
    "pages/search.js",
    "pages/sink-settings.js",
    "pages/sql.js",
    "pages/topics.js",
    "pages/validation.js",
    "vendor/diff.js",
    "vendor/editor.js",
    "vendor/LICENSES.txt",
    "vendor/uplot.css",
    "vendor/uplot.js",
];

/// Serves a file below `/assets/`. Any other path gets `index.html`, whose script draws the view for that path.
pub(crate) fn serve(request: &Request) -> Response {
    let path = request.uri().path().strip_prefix("/assets/").unwrap_or("index.html");
    let Some((_, text)) = FILES.iter().find(|(name, _)| *name == path) else {
        return StatusCode::NOT_FOUND.into_response();
    };

    let content_type = match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };

    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    let tag = format!("\"{:x}\"", hasher.finish());
    let headers =
        [(header::CONTENT_TYPE, content_type), (header::CACHE_CONTROL, "no-cache"), (header::ETAG, &tag)];
    if request.headers().get(header::IF_NONE_MATCH).is_some_and(|known| *known == tag) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    (headers, *text).into_response()
}
