//! Benchmark results: each product's medians over the rounds, and the ratios of our figures to the peer's.

mod notes;
mod report;

use serde::{Deserialize, Deserializer, Serialize};

use self::notes::Notes;
pub(crate) use self::{
    notes::{Figure, note_figure, note_program, note_version},
    report::Report,
};

/// One product's figures, for a single round or as medians over several.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Measurement {
    /// Operations per second.
    #[serde(deserialize_with = "number_or_nan")]
    pub(crate) rate: f64,
    /// Median latency.
    #[serde(deserialize_with = "number_or_nan")]
    pub(crate) p50_us: f64,
    /// 99th percentile of the latency.
    #[serde(deserialize_with = "number_or_nan")]
    pub(crate) p99_us: f64,
    /// Server CPU time per operation.
    #[serde(deserialize_with = "number_or_nan")]
    pub(crate) cpu_us: f64,
    /// Resident memory of the largest server at the end, in MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resident_mib: Option<f64>,
    /// Bytes written to disk per operation, summed over all servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) written_bytes: Option<f64>,
    /// The load generator's CPU time per operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) generator_cpu_us: Option<f64>,
    /// The lowest and the highest rate, if there were several rounds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rate_range: Option<(f64, f64)>,
    /// The lowest and the highest CPU time, if there were several rounds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cpu_range: Option<(f64, f64)>,
}

/// The cumulative resource usage of a product's servers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// Total CPU seconds.
    pub(crate) cpu_s: f64,
    /// Bytes written to disk.
    pub(crate) written_bytes: u64,
    /// Resident memory of the largest server.
    pub(crate) resident_bytes: u64,
}

/// One operation, measured on our product and on one peer.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Row {
    /// The operation's name.
    pub(crate) op: String,
    /// The product compared against.
    pub(crate) peer: String,
    /// The number of concurrent clients.
    pub(crate) clients: u32,
    pub(crate) ours: Measurement,
    pub(crate) theirs: Measurement,
    #[serde(deserialize_with = "number_or_nan")]
    pub(crate) rate_ratio: f64,
    #[serde(deserialize_with = "number_or_nan")]
    pub(crate) p99_ratio: f64,
    #[serde(deserialize_with = "number_or_nan")]
    pub(crate) cpu_ratio: f64,
    /// Whether the manual gives the operation's duration instead of its rate.
    #[serde(default)]
    pub(crate) is_duration: bool,
}

impl Row {
    /// Builds a row from the medians of both products' rounds.
    pub(crate) fn from_rounds(
        op: &str,
        peer: &str,
        clients: u32,
        ours: &[Measurement],
        theirs: &[Measurement],
    ) -> Self {
        let ours = median(ours);
        let theirs = median(theirs);
        Self {
            op: op.to_owned(),
            peer: peer.to_owned(),
            clients,
            rate_ratio: ours.rate / theirs.rate,
            p99_ratio: ours.p99_us / theirs.p99_us,
            cpu_ratio: ours.cpu_us / theirs.cpu_us,
            ours,
            theirs,
            is_duration: false,
        }
    }

    /// Marks an operation that is run one at a time, and whose duration is what matters, such as a start.
    pub(crate) fn into_duration(self) -> Self {
        Self { is_duration: true, ..self }
    }
}

/// Reads a figure. JSON has `null` for one that was not measured.
fn number_or_nan<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or(f64::NAN))
}

/// Takes the median of each figure independently.
fn median(samples: &[Measurement]) -> Measurement {
    let median_of = |figure: fn(&Measurement) -> Option<f64>| {
        let mut figures: Vec<f64> = samples.iter().filter_map(figure).collect();
        figures.sort_by(f64::total_cmp);
        figures.get(figures.len() / 2).copied()
    };
    let range_of = |figure: fn(&Measurement) -> f64| {
        let figures = || samples.iter().map(figure).filter(|figure| figure.is_finite());
        figures().reduce(f64::min).zip(figures().reduce(f64::max)).filter(|_| samples.len() > 1)
    };
    Measurement {
        rate: median_of(|sample| Some(sample.rate)).unwrap_or(f64::NAN),
        p50_us: median_of(|sample| Some(sample.p50_us)).unwrap_or(f64::NAN),
        p99_us: median_of(|sample| Some(sample.p99_us)).unwrap_or(f64::NAN),
        cpu_us: median_of(|sample| Some(sample.cpu_us)).unwrap_or(f64::NAN),
        resident_mib: median_of(|sample| sample.resident_mib),
        written_bytes: median_of(|sample| sample.written_bytes),
        generator_cpu_us: median_of(|sample| sample.generator_cpu_us),
        rate_range: range_of(|sample| sample.rate),
        cpu_range: range_of(|sample| sample.cpu_us),
    }
}

/// Prints the rows, the other figures and the peers' versions.
#[expect(clippy::print_stdout, reason = "the figures are this command's result")]
pub(crate) fn print(report: &Report) {
    if !report.rows.is_empty() {
        print_rows(&report.rows);
    }
    for Figure { name, value, unit, range } in &report.figures {
        let range = range.map(|(lowest, highest)| format!(" ({lowest:.2} to {highest:.2})"));
        println!("{name}: {value:.2} {unit}{}", range.unwrap_or_default());
    }
    for (product, version) in &report.versions {
        println!("{product} {version}");
    }
}

/// Prints the speed table, followed by the other figures of the rows that have them.
#[expect(clippy::print_stdout, reason = "the table is this command's result")]
fn print_rows(rows: &[Row]) {
    let speed_titles = format!("{:>9} {:>9} {:>9} {:>8}", "rate/s", "p50 us", "p99 us", "cpu us");
    let ratios = format!(" | {:>6} {:>6} {:>6}  (ours/theirs)", "rate", "p99", "cpu");
    println!("{}", table(rows, &(speed_titles + &ratios), format_speed, format_ratios));
    let rows_with_footprint: Vec<_> =
        rows.iter().filter(|row| row.ours.resident_mib.is_some()).cloned().collect();
    if !rows_with_footprint.is_empty() {
        let footprint_titles = format!(
            "{:>12} {:>15} {:>16} {:>11} {:>12}",
            "MiB resident", "bytes written", "generator cpu us", "lowest rate", "highest rate"
        );
        println!("\n{}", table(&rows_with_footprint, &footprint_titles, format_footprint, |_| String::new()));
    }
}

/// Renders one line per server. Consecutive rows for the same operation share one line for our product, and
/// each peer's line carries the ratios.
fn table(
    rows: &[Row],
    titles: &str,
    figures: fn(&Measurement) -> String,
    ratios: fn(&Row) -> String,
) -> String {
    let op_width = rows.iter().map(|row| row.op.len()).max().unwrap_or_default();
    let server_width = rows.iter().map(|row| row.peer.len()).fold(8, usize::max);
    let line = |op: &str, clients: &str, server: &str, rest: &str| {
        format!("{op:op_width$} {clients:>7}  {server:server_width$} {rest}").trim_end().to_owned()
    };
    let mut lines = vec![line("op", "clients", "server", titles)];
    for rows in rows.chunk_by(|one, next| one.op == next.op && one.clients == next.clients) {
        let ours = rows.iter().take(1);
        lines.extend(ours.map(|row| line(&row.op, &row.clients.to_string(), "ours", &figures(&row.ours))));
        lines.extend(rows.iter().map(|row| line("", "", &row.peer, &(figures(&row.theirs) + &ratios(row)))));
    }
    lines.join("\n")
}

fn format_speed(sample: &Measurement) -> String {
    format!("{:>9.0} {:>9.0} {:>9.0} {:>8.2}", sample.rate, sample.p50_us, sample.p99_us, sample.cpu_us)
}

fn format_ratios(row: &Row) -> String {
    format!(" | {:>5.2}x {:>5.2}x {:>5.2}x", row.rate_ratio, row.p99_ratio, row.cpu_ratio)
}

fn format_footprint(sample: &Measurement) -> String {
    let figure = |figure: Option<f64>| figure.map_or_else(|| "-".to_owned(), |figure| format!("{figure:.0}"));
    let (lowest, highest) = sample.rate_range.unzip();
    format!(
        "{:>12} {:>15} {:>16} {:>11} {:>12}",
        figure(sample.resident_mib),
        figure(sample.written_bytes),
        figure(sample.generator_cpu_us),
        figure(lowest),
        figure(highest)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_has_per_figure_medians_and_ratios() {
        let sample =
            |rate, p99_us| Measurement { rate, p50_us: 1.0, p99_us, cpu_us: 2.0, ..Measurement::default() };
        let ours = [sample(10.0, 3.0), sample(30.0, 9.0), sample(20.0, 6.0)];
        let row = Row::from_rounds("put", "etcd", 64, &ours, &[sample(10.0, 12.0)]);
        assert_eq!((row.ours.rate, row.ours.p99_us), (20.0, 6.0));
        assert_eq!((row.ours.rate_range, row.theirs.rate_range), (Some((10.0, 30.0)), None));
        assert_eq!((row.rate_ratio, row.p99_ratio, row.cpu_ratio), (2.0, 0.5, 1.0));
    }

    #[test]
    fn server_with_several_peers_has_one_line() {
        let sample = |cpu_us| [Measurement { cpu_us, ..Measurement::default() }];
        let new_row = |op, peer, cpu_us| Row::from_rounds(op, peer, 64, &sample(2.0), &sample(cpu_us));
        let rows =
            [new_row("get", "haproxy", 4.0), new_row("get", "nginx", 1.0), new_row("put", "nginx", 8.0)];
        let cpu = |sample: &Measurement| sample.cpu_us.to_string();
        let rendered = table(&rows, "cpu", cpu, |row| format!(" {}x", row.cpu_ratio));
        let expected = [
            "op  clients  server   cpu",
            "get      64  ours     2",
            "             haproxy  4 0.5x",
            "             nginx    1 2x",
            "put      64  ours     2",
            "             nginx    8 0.25x",
        ];
        assert_eq!(rendered, expected.join("\n"));
    }
}
