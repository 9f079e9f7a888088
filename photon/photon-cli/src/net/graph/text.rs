//! Sanitizes, truncates and measures untrusted text for display.

/// Replaces control characters and characters that XML forbids with U+FFFD.
pub(super) fn sanitize(text: &str) -> String {
    let is_text = |char: char| !char.is_control() && !matches!(char, '\u{fffe}' | '\u{ffff}');
    text.chars().map(|char| if is_text(char) { char } else { char::REPLACEMENT_CHARACTER }).collect()
}

/// Sanitizes and escapes `text` for use in XML elements and attributes.
pub(super) fn escape_xml(text: &str) -> String {
    quick_xml::escape::escape(sanitize(text)).into_owned()
}

/// Truncates `text` to `chars_max` characters, appending an ellipsis if it was longer.
pub(super) fn truncate(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns the width of `text` in monospace columns. CJK and other wide characters take two.
pub(super) fn width(text: &str) -> usize {
    let is_wide = |char: char| matches!(char, '\u{1100}'..='\u{115f}' | '\u{2e80}'..='\u{10ffff}');
    text.chars().map(|char| if is_wide(char) { 2 } else { 1 }).sum()
}
