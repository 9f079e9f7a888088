//! Writes a run's results to the manual's benchmark page.
//!
//! Each section of the page starts with hand-written text. Everything from its line `Measured on …` to the next
//! heading is generated.

mod chart;
mod tables;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::Args;

use super::results::Report;

const PAGE: &str = "docs/reference/benchmarks.md";
const IMAGES: &str = "docs/images";
/// The start of a section's generated text.
const MARKER: &str = "Measured on ";

/// What to record.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The heading of the section to rewrite, such as FlareDB.
    section: String,
    /// A file that a benchmark wrote with --json.
    file: PathBuf,
}

/// Rewrites one section and its chart in the checkout that is the working directory.
pub(super) fn record(options: &Options) -> Result<()> {
    let Options { section, file } = options;
    let json = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let report: Report = serde_json::from_str(&json)
        .with_context(|| format!("{} is not the output of a benchmark", file.display()))?;
    let page = fs::read_to_string(PAGE).with_context(|| format!("cannot read {PAGE}"))?;
    let slug = section.to_lowercase().replace(|character: char| !character.is_alphanumeric(), "-");
    let image = format!("benchmark-{slug}.svg");
    let page = replace_results(&page, section, &render(&report, section, &image))?;
    if !report.rows.is_empty() {
        fs::write(Path::new(IMAGES).join(image), chart::render(&report.rows))?;
    }
    Ok(fs::write(PAGE, page)?)
}

fn render(report: &Report, section: &str, image: &str) -> String {
    let Report { command, date, host, versions, rows, figures } = report;
    let mut blocks = vec![format!("{MARKER}{date} with `{command}`.\nHost: {host}.")];
    if !versions.is_empty() {
        let peers: Vec<_> = versions.iter().map(|(name, version)| format!("{name} {version}")).collect();
        blocks[0] += &format!(" Peers: {}.", peers.join(", "));
    }
    if !rows.is_empty() {
        blocks.push(format!("![{section}: the ratios of the table below](../images/{image})"));
    }
    blocks.extend(tables::render(rows, figures));
    blocks.join("\n\n")
}

/// Replaces the generated text of `section`, or adds it if there is none yet.
fn replace_results(page: &str, section: &str, results: &str) -> Result<String> {
    let lines: Vec<_> = page.lines().collect();
    let heading = |line: &str| line.starts_with("##").then(|| line.trim_start_matches(['#', ' ']).to_owned());
    let start = lines.iter().position(|line| heading(line).is_some_and(|text| text == section));
    let start = start.with_context(|| format!("{PAGE} has no section {section:?}"))?;
    let end = (start + 1..lines.len()).find(|&index| heading(lines[index]).is_some()).unwrap_or(lines.len());
    let generated = (start..end).find(|&index| lines[index].starts_with(MARKER)).unwrap_or(end);
    let before = lines[..generated].join("\n");
    let after = lines[end..].join("\n");
    let page = format!("{}\n\n{results}\n\n{after}", before.trim_end());
    Ok(format!("{}\n", page.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::results::{Figure, Measurement, Row};

    #[test]
    fn only_the_generated_text_of_one_section_changes() {
        let page = "# Page\n\n## A\n\nWhy.\n\nMeasured on Monday\n\n| old |\n\n### B\n\nText.\n";
        let first = replace_results(page, "A", "Measured on Friday").unwrap();
        assert_eq!(first, "# Page\n\n## A\n\nWhy.\n\nMeasured on Friday\n\n### B\n\nText.\n");
        let second = replace_results(&first, "B", "Measured on Sunday").unwrap();
        assert_eq!(second, format!("{first}\nMeasured on Sunday\n"));
        assert_eq!(replace_results(&second, "B", "Measured on Sunday").unwrap(), second);
        assert!(replace_results(page, "C", "").unwrap_err().to_string().contains("no section \"C\""));
    }

    #[test]
    fn report_with_unmeasured_figures_is_read_back_and_rendered() {
        let sample = |rate| [Measurement { rate, p99_us: f64::NAN, cpu_us: 2.0, ..Measurement::default() }];
        let report = Report {
            command: "cargo xtask bench flaredb".to_owned(),
            date: "2026-01-02".to_owned(),
            host: "2 CPUs".to_owned(),
            versions: [("etcd".to_owned(), "3.5.30".to_owned())].into(),
            rows: vec![Row::from_rounds("put", "etcd", 64, &sample(24_680.0), &sample(4_000.0))],
            figures: vec![Figure::new("sync", 0.25, "ms")],
        };
        let report = serde_json::from_str(&serde_json::to_string(&report).unwrap()).unwrap();
        let expected = [
            "Measured on 2026-01-02 with `cargo xtask bench flaredb`.",
            "Host: 2 CPUs. Peers: etcd 3.5.30.",
            "",
            "![DB: the ratios of the table below](../images/db.svg)",
            "",
            "| operation | clients | peer | rate /s | rate ratio | CPU µs | CPU ratio |",
            "| --- | --- | --- | --- | --- | --- | --- |",
            "| put | 64 | etcd | 24,700 : 4,000 | 6.17 | 2.00 : 2.00 | 1.00 |",
            "",
            "| figure | value |",
            "| --- | --- |",
            "| sync | 0.25 ms |",
        ];
        assert_eq!(render(&report, "DB", "db.svg"), expected.join("\n"));
    }
}
