//! Renders results as Markdown tables.

use crate::bench::results::{Figure, Measurement, Row};

/// A column's title, and its cell for a row. A figure that was not measured has an empty cell.
type Column = (&'static str, fn(&Row) -> String);

const COLUMNS: [Column; 12] = [
    ("operation", |row| row.op.clone()),
    ("clients", |row| number(f64::from(row.clients), 0)),
    ("peer", |row| row.peer.clone()),
    ("rate /s", |row| pair(row, |side| Some(side.rate))),
    ("rate ratio", |row| rounded(row.rate_ratio)),
    ("range of the rounds", rate_ranges),
    ("CPU µs", |row| pair(row, |side| Some(side.cpu_us))),
    ("CPU ratio", |row| rounded(row.cpu_ratio)),
    ("generator's CPU µs", |row| pair(row, |side| side.generator_cpu_us)),
    ("p99 ms", |row| pair(row, |side| Some(side.p99_us / 1e3))),
    ("MiB resident", |row| pair(row, |side| side.resident_mib)),
    ("bytes written", |row| pair(row, |side| side.written_bytes)),
];

/// Returns a table of the rows and one of the figures, unless they are empty.
pub(super) fn render(rows: &[Row], figures: &[Figure]) -> Vec<String> {
    let mut tables = Vec::new();
    if !rows.is_empty() {
        let is_measured = |(_, cell): &&Column| rows.iter().any(|row| !cell(row).is_empty());
        let columns: Vec<_> = COLUMNS.iter().filter(is_measured).collect();
        let titles: Vec<_> = columns.iter().map(|(title, _)| *title).collect();
        let cells = |row| columns.iter().map(|(_, cell)| cell(row)).collect();
        tables.push(table(&titles, rows.iter().map(cells)));
    }
    if !figures.is_empty() {
        let cells = |Figure { name, value, unit }: &Figure| {
            vec![name.clone(), format!("{} {unit}", rounded(*value)).trim_end().to_owned()]
        };
        tables.push(table(&["figure", "value"], figures.iter().map(cells)));
    }
    tables
}

fn table(titles: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut lines = vec![titles.join(" | "), vec!["---"; titles.len()].join(" | ")];
    lines.extend(rows.map(|cells| cells.join(" | ")));
    let lines: Vec<_> = lines.iter().map(|line| format!("| {line} |")).collect();
    lines.join("\n")
}

/// Formats our figure and the peer's.
fn pair(row: &Row, figure: fn(&Measurement) -> Option<f64>) -> String {
    let measured = |side| figure(side).filter(|figure| figure.is_finite());
    match (measured(&row.ours), measured(&row.theirs)) {
        (Some(ours), Some(theirs)) if ours > 0.0 || theirs > 0.0 => {
            format!("{} : {}", rounded(ours), rounded(theirs))
        }
        _ => String::new(),
    }
}

/// Formats the lowest and the highest rate of both sides.
fn rate_ranges(row: &Row) -> String {
    let format = |(lowest, highest)| format!("{}–{}", rounded(lowest), rounded(highest));
    match (row.ours.rate_range, row.theirs.rate_range) {
        (Some(ours), Some(theirs)) => format!("{} : {}", format(ours), format(theirs)),
        _ => String::new(),
    }
}

/// Formats a figure with three significant digits, but at most two decimals.
pub(super) fn rounded(figure: f64) -> String {
    if !figure.is_finite() {
        return String::new();
    }
    match figure {
        0.0 => "0".to_owned(),
        ..9.995 => number(figure, 2),
        ..99.95 => number(figure, 1),
        _ => {
            let step = 10_f64.powf((figure.log10().floor() - 2.0).max(0.0));
            number((figure / step).round() * step, 0)
        }
    }
}

/// Formats a number. A whole number gets commas between its thousands.
fn number(figure: f64, decimals: usize) -> String {
    let mut text = format!("{figure:.decimals$}");
    if decimals == 0 {
        for index in (1..text.len()).rev().skip(2).step_by(3) {
            text.insert(index, ',');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_have_three_significant_digits() {
        let figures = [0.0, 0.326, 9.999, 12.34, 99.99, 999.9, 24_368.0, 1_234_567.0, f64::NAN];
        let expected = ["0", "0.33", "10.0", "12.3", "100", "1,000", "24,400", "1,230,000", ""];
        assert_eq!(figures.map(rounded), expected);
    }
}
