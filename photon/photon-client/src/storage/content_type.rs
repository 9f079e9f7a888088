//! The `Content-Type` of a file, by the extension of its name.

use std::path::Path;

use http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};

const CONTENT_TYPES: [(&str, &str); 28] = [
    ("avif", "image/avif"),
    ("css", "text/css"),
    ("csv", "text/csv"),
    ("gif", "image/gif"),
    ("gz", "application/gzip"),
    ("htm", "text/html"),
    ("html", "text/html"),
    ("ico", "image/vnd.microsoft.icon"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("js", "text/javascript"),
    ("json", "application/json"),
    ("md", "text/markdown"),
    ("mjs", "text/javascript"),
    ("mp3", "audio/mpeg"),
    ("mp4", "video/mp4"),
    ("pdf", "application/pdf"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("tar", "application/x-tar"),
    ("txt", "text/plain"),
    ("wasm", "application/wasm"),
    ("webm", "video/webm"),
    ("webp", "image/webp"),
    ("woff2", "font/woff2"),
    ("xml", "application/xml"),
    ("yaml", "application/yaml"),
    ("zip", "application/zip"),
];

/// Returns the `Content-Type` header for `name`, or no headers if its extension is unknown.
pub fn headers(name: &str) -> HeaderMap {
    let extension = Path::new(name).extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    let content_type =
        CONTENT_TYPES.into_iter().find(|(candidate, _)| candidate.eq_ignore_ascii_case(extension));
    content_type
        .map(|(_, content_type)| (CONTENT_TYPE, HeaderValue::from_static(content_type)))
        .into_iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_type_follows_extension() {
        assert_eq!(headers("2026/cat.JPG")[CONTENT_TYPE], "image/jpeg");
        assert!(
            headers("2026/cat").is_empty() && headers(".png").is_empty() && headers("a.unknown").is_empty()
        );
    }
}
