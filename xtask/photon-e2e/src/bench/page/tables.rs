//! Renders results as Markdown tables.

use crate::bench::results::{Figure, Measurement, Row};

/// A column's title, and its cell for a row. A figure that was not measured has an empty cell.
type Column = (&'static str, fn(&Row) -> String);

const SUBJECT: [Column; 3] = [
    ("operation", |row| row.op.clone()),
    ("clients", |row| number(f64::from(row.clients), 0)),
    ("peer", |row| row.peer.clone()),
];

const RATES: [Column; 6] = [
    ("rate /s", |row| pair(row, |side| Some(side.rate))),
    ("rate ratio", |row| rounded(row.rate_ratio)),
    ("range of the rate", |row| ranges(row, |side| side.rate_range)),
    ("CPU µs", |row| pair(row, |side| Some(side.cpu_us))),
    ("CPU ratio", |row| rounded(row.cpu_ratio)),
    ("range of the CPU time", |row| ranges(row, |side| side.cpu_range)),
];

const DURATIONS: [Column; 5] = [
    ("time ms", |row| pair(row, |side| Some(1e3 / side.rate))),
    ("speed ratio", |row| rounded(row.rate_ratio)),
    ("range of the time", |row| {
        ranges(row, |side| side.rate_range.map(|(lowest, highest)| (1e3 / highest, 1e3 / lowest)))
    }),
    ("CPU ms", |row| pair(row, |side| Some(side.cpu_us / 1e3))),
    ("CPU ratio", |row| rounded(row.cpu_ratio)),
];

const DETAILS: [Column; 4] = [
    ("generator's CPU µs", |row| pair(row, |side| side.generator_cpu_us)),
    ("p99 ms", |row| pair(row, |side| Some(side.p99_us / 1e3))),
    ("MiB resident", |row| pair(row, |side| side.resident_mib)),
    ("bytes written", |row| pair(row, |side| side.written_bytes)),
];

/// Smaller figures would be shown as zero.
const VISIBLE_MIN: f64 = 0.005;

/// Returns tables of the durations, the rates and the figures, unless they are empty.
pub(super) fn render(rows: &[Row], figures: &[Figure]) -> Vec<String> {
    let (durations, rates): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.is_duration);
    let tables = [row_table(&durations, &DURATIONS), row_table(&rates, &RATES), figure_table(figures)];
    tables.into_iter().flatten().collect()
}

fn row_table(rows: &[&Row], speed: &[Column]) -> Option<String> {
    let is_measured = |(_, cell): &&Column| rows.iter().any(|row| !cell(row).is_empty());
    let columns: Vec<_> = SUBJECT.iter().chain(speed).chain(&DETAILS).filter(is_measured).collect();
    let titles: Vec<_> = columns.iter().map(|(title, _)| *title).collect();
    let cells = |row: &&Row| columns.iter().map(|(_, cell)| cell(row)).collect();
    (!rows.is_empty()).then(|| table(&titles, rows.iter().map(cells)))
}

fn figure_table(figures: &[Figure]) -> Option<String> {
    let has_ranges = figures.iter().any(|figure| figure.range.is_some());
    let titles: &[&str] = if has_ranges { &["figure", "value", "range"] } else { &["figure", "value"] };
    let cells = |Figure { name, value, unit, range }: &Figure| {
        let value = format!("{} {unit}", rounded(*value)).trim_end().to_owned();
        let range = range.map(span).unwrap_or_default();
        [name.clone(), value, range].into_iter().take(titles.len()).collect()
    };
    (!figures.is_empty()).then(|| table(titles, figures.iter().map(cells)))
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
        (Some(ours), Some(theirs)) if ours.max(theirs) >= VISIBLE_MIN => {
            format!("{} : {}", rounded(ours), rounded(theirs))
        }
        _ => String::new(),
    }
}

/// Formats the lowest and the highest figure of both sides.
fn ranges(row: &Row, range: fn(&Measurement) -> Option<(f64, f64)>) -> String {
    match (range(&row.ours), range(&row.theirs)) {
        (Some(ours), Some(theirs)) => format!("{} : {}", span(ours), span(theirs)),
        _ => String::new(),
    }
}

fn span((lowest, highest): (f64, f64)) -> String {
    format!("{}–{}", rounded(lowest), rounded(highest))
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

    #[test]
    fn start_is_shown_as_a_time_with_its_range() {
        let sample = |rate| Measurement { rate, cpu_us: 40_000.0, p99_us: 0.4, ..Measurement::default() };
        let ours = [20.0, 10.0, 25.0].map(sample);
        let theirs = [1.0, 2.0, 0.5].map(sample);
        let row = Row::from_rounds("start", "etcd", 1, &ours, &theirs).into_duration();
        let figure = Figure { range: Some((0.2, 0.5)), ..Figure::new("sync", 0.25, "ms") };

        let tables = render(&[row], &[figure]);

        let last_lines: Vec<_> = tables.iter().filter_map(|table| table.lines().last()).collect();
        let start = "| start | 1 | etcd | 50.0 : 1,000 | 20.0 | 40.0–100 : 500–2,000 | 40.0 : 40.0 | 1.00 |";
        assert_eq!(last_lines, [start, "| sync | 0.25 ms | 0.20–0.50 |"]);
    }
}
