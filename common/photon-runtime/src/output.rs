//! CLI output: tables or JSON, from the same rows.
//!
//! All binaries use this module, so that `photon` and the services' own commands have consistent output. Data
//! goes to stdout. A broken pipe (`photon … | head`) is not an error.
//!
//! Text may come from other users, so every function except [`bytes()`] escapes control characters.

use std::{
    borrow::Cow,
    io::{self, Write as _},
};

use comfy_table::{ContentArrangement, Table, presets::NOTHING};
use serde::Serialize;

use crate::secret::hide;

/// The output format of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Aligned columns under a header.
    Table,
    /// JSON.
    Json,
}

/// A value that can be shown as a table row.
pub trait Row: Serialize {
    /// Names of the columns.
    const COLUMNS: &'static [&'static str];

    /// This row's cells, in the columns' order.
    fn cells(&self) -> Vec<String>;
}

impl Output {
    /// Prints many rows: as a table, or as a JSON array.
    ///
    /// # Errors
    /// When stdout cannot be written.
    pub fn rows<R: Row>(self, rows: &[R]) -> io::Result<()> {
        match self {
            Self::Json => line(&serde_json::to_string_pretty(rows)?),
            Self::Table => line(&table(rows)),
        }
    }

    /// Prints one row: as a single-row table, or as a JSON object.
    ///
    /// # Errors
    /// When stdout cannot be written.
    pub fn row<R: Row>(self, row: &R) -> io::Result<()> {
        match self {
            Self::Json => line(&serde_json::to_string_pretty(row)?),
            Self::Table => line(&table(std::slice::from_ref(row))),
        }
    }

    /// Prints one row of a stream: without a header, or as one line of JSON.
    ///
    /// # Errors
    /// When stdout cannot be written.
    pub fn item<R: Row>(self, row: &R) -> io::Result<()> {
        match self {
            Self::Json => line(&serde_json::to_string(row)?),
            Self::Table => line(&printable(&row.cells().join("  "))),
        }
    }
}

/// Writes one line to stdout.
///
/// # Errors
/// When stdout cannot be written.
pub fn line(text: &str) -> io::Result<()> {
    bytes(format!("{}\n", printable_lines(text)).as_bytes())
}

/// Writes raw bytes to stdout.
///
/// # Errors
/// When stdout cannot be written.
pub fn bytes(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        _ => Ok(()),
    }
}

/// Writes a line to stderr with secrets redacted. Write errors are ignored.
pub fn remark(text: &str) {
    drop(writeln!(io::stderr().lock(), "{}", printable_lines(&hide(text))));
}

/// Whether a character controls a terminal or reorders the text around it.
pub(crate) fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the characters that control a terminal, including line ends and tabs.
pub fn printable(text: &str) -> Cow<'_, str> {
    escape(text, is_unprintable)
}

/// Like [`printable`], but keeps line feeds and tabs.
pub fn printable_lines(text: &str) -> Cow<'_, str> {
    escape(text, |character| is_unprintable(character) && !matches!(character, '\n' | '\t'))
}

/// Uses JSON's notation, so that escaping a JSON document does not change its value.
fn escape(text: &str, is_escaped: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_escaped(character) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

fn printable_cells<R: Row>(row: &R) -> Vec<String> {
    row.cells().iter().map(|cell| printable_lines(cell).into_owned()).collect()
}

/// Larger tables are aligned by character count, because measuring display width is slow.
const MEASURED_CHARS_MAX: usize = 1 << 20;

fn table<R: Row>(rows: &[R]) -> String {
    let mut cells = Vec::with_capacity(rows.len());
    for row in rows {
        cells.push(printable_cells(row));
    }
    layout(R::COLUMNS, cells)
}

fn layout(columns: &[&str], cells: Vec<Vec<String>>) -> String {
    match cells.iter().flatten().map(String::len).sum::<usize>() {
        0..=MEASURED_CHARS_MAX => align_by_display_width(columns, cells),
        _ => align_by_char_count(columns, &cells),
    }
}

/// The maximum column width. A longer cell shifts the rest of its own row only.
const COLUMN_CHARS_MAX: usize = 60;

/// Pads each column except the last to a common number of characters.
fn align_by_char_count(columns: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells
            .chain(columns.get(column).map(|name| name.len()))
            .max()
            .unwrap_or_default()
            .min(COLUMN_CHARS_MAX)
    };
    let widths: Vec<usize> = (0..columns.len().saturating_sub(1)).map(width).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut line = String::new();
        for (column, cell) in cells.enumerate() {
            let gap = if column == 0 { "" } else { "  " };
            let width = widths.get(column).copied().unwrap_or_default();
            line.push_str(&format!("{gap}{cell:width$}"));
        }
        line.truncate(line.trim_end().len());
        line
    };
    let header = line(&mut columns.iter().copied());
    let rows = rows.iter().map(|row| line(&mut row.iter().map(String::as_str)));
    [header].into_iter().chain(rows).collect::<Vec<_>>().join("\n")
}

fn align_by_display_width(columns: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(columns);
    rows.into_iter().for_each(|row| {
        table.add_row(row);
    });
    // The preset starts each line with one space and fills the last column.
    let lines = table.lines().map(|line| line.strip_prefix(' ').unwrap_or(&line).trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Pair(&'static str, u32);

    impl Row for Pair {
        const COLUMNS: &'static [&'static str] = &["NAME", "COUNT"];

        fn cells(&self) -> Vec<String> {
            vec![self.0.to_owned(), self.1.to_string()]
        }
    }

    #[test]
    fn columns_are_aligned_and_lines_have_no_trailing_space() {
        let text = table(&[Pair("a", 1), Pair("longer", 22)]);
        assert_eq!(text, "NAME    COUNT\na       1\nlonger  22");
        let rows = [Pair("a", 1), Pair("longer", 22)].map(|pair| pair.cells());
        assert_eq!(align_by_char_count(Pair::COLUMNS, &rows), text);
    }

    #[test]
    fn control_characters_are_escaped_and_json_keeps_its_value() {
        let text = "a\u{1b}[2K\r\u{9b}\u{202e}é";
        assert!(table(&[Pair(text, 1)]).ends_with(r"a\u001b[2K\u000d\u009b\u202eé  1"));

        let json = serde_json::to_string_pretty(&[text]).unwrap();
        let json = printable_lines(&json);
        assert!(!json.contains('\u{9b}'));
        assert_eq!(serde_json::from_str::<[String; 1]>(&json).unwrap(), [text]);
    }

    #[test]
    fn large_table_is_aligned_by_char_count() {
        // Exceeds the maximum padding width of `format!`.
        const WIDTH: usize = 1 << 17;
        let long: &'static str = "x".repeat(WIDTH).leak();
        let rows = (0..=MEASURED_CHARS_MAX / WIDTH).map(|_| Pair(long, 1));
        // These two characters take four terminal columns.
        let text = table(&rows.chain([Pair("日本", 1)]).collect::<Vec<_>>());
        assert_eq!(text.lines().last().unwrap().chars().count(), COLUMN_CHARS_MAX + "  1".len());
    }
}
