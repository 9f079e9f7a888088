//! Writes a run's self-contained HTML report: the matrix of services, stores and faults with evidence and
//! effects, each scenario's result, and links to logs and histories.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use xtask::summary::{Outcome, Status};

use crate::faults::Cell;

/// The file in a scenario's directory that holds its fault matrix cells.
const CELLS: &str = "cells.json";
const PAGE: &str = "report.html";
const STYLE: &str = "body{font:15px/1.45 system-ui,sans-serif;margin:2rem auto;max-width:75rem;padding:0 1rem;color:#1b1f24}\
    h1{font-size:1.5rem}h2{font-size:1.15rem;margin-top:2rem}table{border-collapse:collapse;width:100%}\
    th,td{border-bottom:1px solid #d5dae0;padding:.35rem .6rem;text-align:left;vertical-align:top}\
    th{font-weight:600;background:#f4f6f8}td.n{text-align:right;white-space:nowrap}\
    .ok{color:#14692f}.no{color:#b3151b;font-weight:600}small{color:#5b6570}code{font-size:.9em}";

/// The result of a scenario that was run.
#[derive(Debug)]
pub(crate) struct ScenarioResult {
    pub(crate) name: String,
    pub(crate) seed: u64,
    pub(crate) duration: Duration,
    /// The output, if the scenario failed.
    pub(crate) error: Option<String>,
    /// The directory of its logs and histories, which may have been deleted.
    pub(crate) dir: PathBuf,
}

impl ScenarioResult {
    /// Returns `None` for a skipped scenario.
    pub(crate) fn new(outcome: &Outcome, seed: u64, dir: PathBuf) -> Option<Self> {
        let error = match &outcome.status {
            Status::Skipped(_) => return None,
            Status::Passed => None,
            Status::Failed(output) => Some(output.clone()),
        };
        Some(Self { name: outcome.name.clone(), seed, duration: outcome.wall, error, dir })
    }
}

/// Saves a scenario's cells for the report.
pub(crate) fn save_cells(dir: &Path, cells: &[Cell]) -> Result<()> {
    Ok(fs::write(dir.join(CELLS), serde_json::to_vec_pretty(cells)?)?)
}

/// Deletes a passed scenario's files. Fault tests keep their logs and histories.
pub(crate) fn remove_data(dir: &Path) -> Result<()> {
    if !dir.join(CELLS).exists() {
        return Ok(fs::remove_dir_all(dir)?);
    }
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() && !path.ends_with("logs") {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// Writes the report to the run's directory and returns its path.
pub(crate) fn write(root: &Path, results: &[ScenarioResult]) -> Result<PathBuf> {
    let page = root.join(PAGE);
    fs::write(&page, render(root, results)?)?;
    Ok(page)
}

/// A cell and its scenario.
type ScenarioCell<'a> = (&'a ScenarioResult, Cell);

fn render(root: &Path, results: &[ScenarioResult]) -> Result<String> {
    let mut all_cells = Vec::new();
    for scenario in results {
        if let Ok(cells) = fs::read(scenario.dir.join(CELLS)) {
            let cells: Vec<Cell> = serde_json::from_slice(&cells)?;
            all_cells.extend(cells.into_iter().map(|cell| (scenario, cell)));
        }
    }
    let failed = results.iter().filter(|scenario| scenario.error.is_some()).count();
    let broken = all_cells.iter().filter(|(_, cell)| !cell.broken.is_empty()).count();
    let seconds: u64 = results.iter().map(|scenario| scenario.duration.as_secs()).sum();
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>PhotonCloud under faults</title>\
         <style>{STYLE}</style><h1>PhotonCloud under faults</h1><p>{} scenarios, {}; {} cells, {}; {seconds} s</p>",
        results.len(),
        verdict(failed),
        all_cells.len(),
        verdict(broken),
    );
    let stores: BTreeSet<_> = all_cells.iter().map(|(_, cell)| cell.store.as_str()).collect();
    for store in stores {
        let cells: Vec<_> = all_cells.iter().filter(|(_, cell)| cell.store == store).collect();
        page += &matrix(root, store, &cells);
    }
    page += &scenarios(root, results);
    Ok(page + "</html>\n")
}

fn verdict(broken: usize) -> String {
    match broken {
        0 => "<span class=\"ok\">all hold</span>".to_owned(),
        broken => format!("<span class=\"no\">{broken} do not hold</span>"),
    }
}

/// Renders one row per injected fault and one column per service.
fn matrix(root: &Path, store: &str, cells: &[&ScenarioCell<'_>]) -> String {
    let services: BTreeSet<_> = cells.iter().map(|(_, cell)| cell.service.as_str()).collect();
    let mut rows: BTreeMap<_, Vec<&ScenarioCell<'_>>> = BTreeMap::new();
    for cell in cells {
        let (scenario, result) = &**cell;
        rows.entry((result.fault.as_str(), result.proof.as_str(), scenario.seed)).or_default().push(cell);
    }
    let mut table = format!(
        "<h2>Records in {}</h2><p><small>Writes acknowledged meanwhile, and requests refused or not answered.</small>\
         <table><tr><th>Fault<th>Evidence and effect",
        escaped(store)
    );
    services.iter().for_each(|service| append(&mut table, format_args!("<th>{}", escaped(service))));
    for ((fault, proof, _), row) in rows {
        let effect = row.first().map_or("", |(_, cell)| cell.effect.as_str());
        let name = row.first().map_or_else(String::new, |(scenario, _)| link(root, &scenario.dir, fault));
        append(
            &mut table,
            format_args!("<tr><td>{name}<td>{}<br><small>{}</small>", escaped(proof), escaped(effect)),
        );
        for service in &services {
            match row.iter().find(|(_, cell)| cell.service == *service) {
                Some((_, cell)) => append(&mut table, format_args!("{}", figures(cell))),
                None => table.push_str("<td class=\"n\">"),
            }
        }
    }
    table + "</table>"
}

fn figures(cell: &Cell) -> String {
    let figures = format!("{} / {}", cell.writes, cell.refused);
    match cell.broken.as_slice() {
        [] => format!("<td class=\"n ok\">{figures}"),
        broken => format!("<td class=\"no\">{figures}<br><small>{}</small>", escaped(&broken.join("\n"))),
    }
}

fn scenarios(root: &Path, results: &[ScenarioResult]) -> String {
    let mut table = "<h2>Scenarios</h2><table><tr><th>Scenario<th>Seconds<th>Verdict".to_owned();
    for ScenarioResult { name, seed, duration, error, dir } in results {
        let text = link(root, dir, &name.replace('_', " "));
        let verdict = match error {
            None => "<td class=\"ok\">holds".to_owned(),
            Some(error) => format!(
                "<td class=\"no\">{}<br><code>cargo xtask e2e --repro {seed}/{name}</code>",
                escaped(error)
            ),
        };
        append(
            &mut table,
            format_args!("<tr><td>{text}<td class=\"n\">{:.1}{verdict}", duration.as_secs_f64()),
        );
    }
    table + "</table>"
}

/// Renders `text` as a link to `dir` if it still exists.
fn link(root: &Path, dir: &Path, text: &str) -> String {
    match dir.strip_prefix(root) {
        Ok(relative) if dir.exists() => {
            format!("<a href=\"{}/\">{}</a>", escaped(&relative.display().to_string()), escaped(text))
        }
        _ => escaped(text),
    }
}

fn append(page: &mut String, text: std::fmt::Arguments<'_>) {
    let _infallible = page.write_fmt(text);
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_shows_fault_matrix_and_links_existing_dirs() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("a_b");
        fs::create_dir(&dir).unwrap();
        let cell = |service: &str, broken: &[&str]| Cell {
            service: service.to_owned(),
            store: "flaredb".to_owned(),
            fault: "kill-all".to_owned(),
            proof: "pid 7 <dead>".to_owned(),
            effect: String::new(),
            writes: 41,
            refused: 3,
            broken: broken.iter().map(|&text| text.to_owned()).collect(),
        };
        save_cells(&dir, &[cell("fiberlb", &[]), cell("prismnet", &["a write is lost"])]).unwrap();
        let result = |error: Option<&str>, dir| ScenarioResult {
            name: "a_b".to_owned(),
            seed: 9,
            duration: Duration::from_secs(2),
            error: error.map(str::to_owned),
            dir,
        };
        let missing_dir = root.path().join("gone");
        let page = write(root.path(), &[result(Some("no"), dir), result(None, missing_dir)]).unwrap();
        let page = fs::read_to_string(page).unwrap();
        for text in [
            "2 scenarios, <span class=\"no\">1 do not hold",
            "pid 7 &lt;dead&gt;",
            "<td class=\"n ok\">41 / 3",
            "a write is lost",
            "<a href=\"a_b/\">a b</a>",
            "--repro 9/a_b",
            "<td>a b<td",
        ] {
            assert!(page.contains(text), "{text} is not in {page}");
        }
    }
}
