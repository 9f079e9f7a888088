//! What a benchmark prints: each side's figures, medians over the rounds, and ratios of ours over theirs.

use serde::Serialize;

/// One side's figures in one row.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Side {
    /// Operations a second.
    pub(crate) rate: f64,
    /// Median latency.
    pub(crate) p50_us: f64,
    /// 99th percentile of the latency.
    pub(crate) p99_us: f64,
    /// CPU time of the servers for each operation.
    pub(crate) cpu_us: f64,
    /// What the largest server keeps in memory at the end, in MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resident_mib: Option<f64>,
    /// What the disk was given for each operation, by all servers together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) written_bytes: Option<f64>,
}

/// What a side's servers have used so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// CPU seconds of all.
    pub(crate) cpu_s: f64,
    /// Bytes that the disk was given.
    pub(crate) written_bytes: u64,
    /// The memory of the largest.
    pub(crate) resident_bytes: u64,
}

/// One operation, measured on both sides.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// What was done.
    pub(crate) op: String,
    /// Who the other side is.
    pub(crate) peer: String,
    /// Clients at once.
    pub(crate) clients: u32,
    pub(crate) ours: Side,
    pub(crate) theirs: Side,
    pub(crate) rate_ratio: f64,
    pub(crate) p99_ratio: f64,
    pub(crate) cpu_ratio: f64,
}

impl Row {
    /// Puts the medians of both sides' rounds beside each other.
    pub(crate) fn of(op: &str, peer: &str, clients: u32, ours: &[Side], theirs: &[Side]) -> Self {
        let (ours, theirs) = (median(ours), median(theirs));
        Self {
            op: op.to_owned(),
            peer: peer.to_owned(),
            clients,
            rate_ratio: ours.rate / theirs.rate,
            p99_ratio: ours.p99_us / theirs.p99_us,
            cpu_ratio: ours.cpu_us / theirs.cpu_us,
            ours,
            theirs,
        }
    }
}

/// The median of each figure on its own.
fn median(sides: &[Side]) -> Side {
    let middle = |figure: fn(&Side) -> Option<f64>| {
        let mut figures: Vec<f64> = sides.iter().filter_map(figure).collect();
        figures.sort_by(f64::total_cmp);
        figures.get(figures.len() / 2).copied()
    };
    Side {
        rate: middle(|side| Some(side.rate)).unwrap_or(f64::NAN),
        p50_us: middle(|side| Some(side.p50_us)).unwrap_or(f64::NAN),
        p99_us: middle(|side| Some(side.p99_us)).unwrap_or(f64::NAN),
        cpu_us: middle(|side| Some(side.cpu_us)).unwrap_or(f64::NAN),
        resident_mib: middle(|side| side.resident_mib),
        written_bytes: middle(|side| side.written_bytes),
    }
}

/// Prints the table for people: speed, and below it what was kept in memory and written, where that was measured.
#[expect(clippy::print_stdout, reason = "the table is this command's result")]
pub(crate) fn print(rows: &[Row]) {
    let speeds = format!("{:>9} {:>9} {:>9} {:>8}", "rate/s", "p50 us", "p99 us", "cpu us");
    let ratios = format!(" | {:>6} {:>6} {:>6}  (ours/theirs)", "rate", "p99", "cpu");
    println!("{}", table(rows, &(speeds + &ratios), speed, ratio));
    let weighed: Vec<_> = rows.iter().filter(|row| row.ours.resident_mib.is_some()).cloned().collect();
    if !weighed.is_empty() {
        let weights = format!("{:>12} {:>15}", "MiB resident", "bytes written");
        println!("\n{}", table(&weighed, &weights, weight, |_| String::new()));
    }
}

/// A line for each server. Ours has one for all rows of an operation that follow each other, and the ratios are those to each peer.
fn table(rows: &[Row], titles: &str, figures: fn(&Side) -> String, ratios: fn(&Row) -> String) -> String {
    let wide = rows.iter().map(|row| row.op.len()).max().unwrap_or_default();
    let server_width = rows.iter().map(|row| row.peer.len()).fold(8, usize::max);
    let line = |op: &str, clients: &str, server: &str, rest: &str| {
        format!("{op:wide$} {clients:>7}  {server:server_width$} {rest}").trim_end().to_owned()
    };
    let mut lines = vec![line("op", "clients", "server", titles)];
    for rows in rows.chunk_by(|one, next| one.op == next.op && one.clients == next.clients) {
        let ours = rows.iter().take(1);
        lines.extend(ours.map(|row| line(&row.op, &row.clients.to_string(), "ours", &figures(&row.ours))));
        lines.extend(rows.iter().map(|row| line("", "", &row.peer, &(figures(&row.theirs) + &ratios(row)))));
    }
    lines.join("\n")
}

fn speed(side: &Side) -> String {
    format!("{:>9.0} {:>9.0} {:>9.0} {:>8.2}", side.rate, side.p50_us, side.p99_us, side.cpu_us)
}

fn ratio(row: &Row) -> String {
    format!(" | {:>5.2}x {:>5.2}x {:>5.2}x", row.rate_ratio, row.p99_ratio, row.cpu_ratio)
}

fn weight(side: &Side) -> String {
    let figure = |figure: Option<f64>| figure.map_or_else(|| "-".to_owned(), |figure| format!("{figure:.0}"));
    format!("{:>12} {:>15}", figure(side.resident_mib), figure(side.written_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_of_each_figure_on_its_own_and_ratios_are_ours_over_theirs() {
        let side = |rate, p99_us| Side { rate, p50_us: 1.0, p99_us, cpu_us: 2.0, ..Side::default() };
        let ours = [side(10.0, 3.0), side(30.0, 9.0), side(20.0, 6.0)];
        let row = Row::of("put", "etcd", 64, &ours, &[side(10.0, 12.0)]);
        assert_eq!((row.ours.rate, row.ours.p99_us), (20.0, 6.0));
        assert_eq!((row.rate_ratio, row.p99_ratio, row.cpu_ratio), (2.0, 0.5, 1.0));
    }

    #[test]
    fn server_with_several_peers_has_one_line() {
        let side = |cpu_us| [Side { cpu_us, ..Side::default() }];
        let of = |op, peer, cpu_us| Row::of(op, peer, 64, &side(2.0), &side(cpu_us));
        let rows = [of("get", "haproxy", 4.0), of("get", "nginx", 1.0), of("put", "nginx", 8.0)];
        let cpu = |side: &Side| side.cpu_us.to_string();
        let printed = table(&rows, "cpu", cpu, |row| format!(" {}x", row.cpu_ratio));
        let expected = [
            "op  clients  server   cpu",
            "get      64  ours     2",
            "             haproxy  4 0.5x",
            "             nginx    1 2x",
            "put      64  ours     2",
            "             nginx    8 0.25x",
        ];
        assert_eq!(printed, expected.join("\n"));
    }
}
