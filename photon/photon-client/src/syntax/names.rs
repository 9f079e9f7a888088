//! DNS names and URLs.

use std::path::Path;

/// Returns `name` with a trailing dot.
pub fn absolute(name: &str) -> String {
    if name.ends_with('.') { name.to_owned() } else { format!("{name}.") }
}

/// Resolves `name` against `zone` to a fully qualified name.
pub fn qualify_in_zone(name: &str, zone: &str) -> String {
    let zone = absolute(zone);
    if name == "@" || name.is_empty() {
        return zone;
    }
    if name.ends_with('.') {
        return name.to_owned();
    }
    let dotted = absolute(name);
    let lowercase = dotted.to_ascii_lowercase();
    let suffix = zone.to_ascii_lowercase();
    if lowercase == suffix || lowercase.ends_with(&format!(".{suffix}")) {
        dotted
    } else {
        format!("{name}.{zone}")
    }
}

/// Returns `path` as a string if it is an HTTP or HTTPS URL.
pub fn url(path: &Path) -> Option<&str> {
    let (scheme, _) = path.to_str()?.split_once("://")?;
    path.to_str().filter(|_| ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)))
}
