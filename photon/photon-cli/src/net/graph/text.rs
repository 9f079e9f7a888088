//! Text that others have written, where it must mean nothing but itself.

/// Without characters that do something to a terminal, or that XML has not.
pub(super) fn plain(text: &str) -> String {
    let is_text = |char: char| !char.is_control() && !matches!(char, '\u{fffe}' | '\u{ffff}');
    text.chars().map(|char| if is_text(char) { char } else { char::REPLACEMENT_CHARACTER }).collect()
}

/// As XML has it, in elements and attributes.
pub(super) fn escaped(text: &str) -> String {
    quick_xml::escape::escape(plain(text)).into_owned()
}

/// The text, or its beginning if it is longer.
pub(super) fn short(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// How many letters a text takes, where all are as wide. Those of Chinese and the like take two.
pub(super) fn width(text: &str) -> usize {
    let is_wide = |char: char| matches!(char, '\u{1100}'..='\u{115f}' | '\u{2e80}'..='\u{10ffff}');
    text.chars().map(|char| if is_wide(char) { 2 } else { 1 }).sum()
}
