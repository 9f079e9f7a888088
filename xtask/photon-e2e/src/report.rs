//! The page that stays after a run: which service met which fault with its records where, what proves it, and what came of
//! it; every scenario with its verdict; and links to logs and notes. One file, which needs nothing else.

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

/// Where a scenario leaves what its services went through, below its folder.
const CELLS: &str = "cells.json";
const PAGE: &str = "report.html";
const STYLE: &str = "body{font:15px/1.45 system-ui,sans-serif;margin:2rem auto;max-width:75rem;padding:0 1rem;color:#1b1f24}\
    h1{font-size:1.5rem}h2{font-size:1.15rem;margin-top:2rem}table{border-collapse:collapse;width:100%}\
    th,td{border-bottom:1px solid #d5dae0;padding:.35rem .6rem;text-align:left;vertical-align:top}\
    th{font-weight:600;background:#f4f6f8}td.n{text-align:right;white-space:nowrap}\
    .ok{color:#14692f}.no{color:#b3151b;font-weight:600}small{color:#5b6570}code{font-size:.9em}";

/// How a scenario ended.
#[derive(Debug)]
pub(crate) struct Ended {
    /// Its name.
    pub(crate) name: String,
    /// The seed of its choices.
    pub(crate) seed: u64,
    /// How long it took.
    pub(crate) took: Duration,
    /// Why it failed, if it did.
    pub(crate) error: Option<String>,
    /// Where its logs and notes are; they may be gone.
    pub(crate) folder: PathBuf,
}

impl Ended {
    /// `None`: it was skipped.
    pub(crate) fn new(outcome: &Outcome, seed: u64, folder: PathBuf) -> Option<Self> {
        let error = match &outcome.status {
            Status::Skipped(_) => return None,
            Status::Passed => None,
            Status::Failed(output) => Some(output.clone()),
        };
        Some(Self { name: outcome.name.clone(), seed, took: outcome.wall, error, folder })
    }
}

/// Leaves what services went through where the page finds it.
///
/// # Errors
/// When the file cannot be written.
pub(crate) fn note(folder: &Path, cells: &[Cell]) -> Result<()> {
    Ok(fs::write(folder.join(CELLS), serde_json::to_vec_pretty(cells)?)?)
}

/// Removes what a scenario that held has left, but for notes and logs of what services went through.
///
/// # Errors
/// When something cannot be removed.
pub(crate) fn forget_data(folder: &Path) -> Result<()> {
    if !folder.join(CELLS).exists() {
        return Ok(fs::remove_dir_all(folder)?);
    }
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() && !path.ends_with("logs") {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

/// Writes the page into the run's folder; returns its path.
///
/// # Errors
/// When it cannot be written.
pub(crate) fn write(root: &Path, ended: &[Ended]) -> Result<PathBuf> {
    let page = root.join(PAGE);
    fs::write(&page, render(root, ended)?)?;
    Ok(page)
}

/// A cell and the scenario that it is of.
type Found<'a> = (&'a Ended, Cell);

fn render(root: &Path, ended: &[Ended]) -> Result<String> {
    let mut found = Vec::new();
    for scenario in ended {
        if let Ok(cells) = fs::read(scenario.folder.join(CELLS)) {
            let cells: Vec<Cell> = serde_json::from_slice(&cells)?;
            found.extend(cells.into_iter().map(|cell| (scenario, cell)));
        }
    }
    let failed = ended.iter().filter(|scenario| scenario.error.is_some()).count();
    let broken = found.iter().filter(|(_, cell)| !cell.broken.is_empty()).count();
    let seconds: u64 = ended.iter().map(|scenario| scenario.took.as_secs()).sum();
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>PhotonCloud under faults</title>\
         <style>{STYLE}</style><h1>PhotonCloud under faults</h1><p>{} scenarios, {}; {} cells, {}; {seconds} s</p>",
        ended.len(),
        verdict(failed),
        found.len(),
        verdict(broken),
    );
    let stores: BTreeSet<_> = found.iter().map(|(_, cell)| cell.store.as_str()).collect();
    for store in stores {
        let cells: Vec<_> = found.iter().filter(|(_, cell)| cell.store == store).collect();
        page += &matrix(root, store, &cells);
    }
    page += &scenarios(root, ended);
    Ok(page + "</html>\n")
}

fn verdict(broken: usize) -> String {
    match broken {
        0 => "<span class=\"ok\">all hold</span>".to_owned(),
        broken => format!("<span class=\"no\">{broken} do not hold</span>"),
    }
}

/// A row for each time that a fault happened, with a column for each service.
fn matrix(root: &Path, store: &str, cells: &[&Found<'_>]) -> String {
    let services: BTreeSet<_> = cells.iter().map(|(_, cell)| cell.service.as_str()).collect();
    let mut rows: BTreeMap<_, Vec<&Found<'_>>> = BTreeMap::new();
    for cell in cells {
        rows.entry((cell.1.fault.as_str(), cell.1.proof.as_str(), cell.0.seed)).or_default().push(cell);
    }
    let mut table = format!(
        "<h2>Records in {}</h2><p><small>Writes acknowledged meanwhile, and requests refused or not answered.</small>\
         <table><tr><th>Fault<th>What proves it, and what came of it",
        escaped(store)
    );
    services.iter().for_each(|service| put(&mut table, format_args!("<th>{}", escaped(service))));
    for ((fault, proof, _), row) in rows {
        let effect = row.first().map_or("", |(_, cell)| cell.effect.as_str());
        let name = row.first().map_or_else(String::new, |(ended, _)| link(root, &ended.folder, fault));
        put(
            &mut table,
            format_args!("<tr><td>{name}<td>{}<br><small>{}</small>", escaped(proof), escaped(effect)),
        );
        for service in &services {
            match row.iter().find(|(_, cell)| cell.service == *service) {
                Some((_, cell)) => put(&mut table, format_args!("{}", figures(cell))),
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

fn scenarios(root: &Path, ended: &[Ended]) -> String {
    let mut table = "<h2>Scenarios</h2><table><tr><th>What must hold<th>Seconds<th>Verdict".to_owned();
    for Ended { name, seed, took, error, folder } in ended {
        let words = link(root, folder, &name.replace('_', " "));
        let verdict = match error {
            None => "<td class=\"ok\">holds".to_owned(),
            Some(error) => format!(
                "<td class=\"no\">{}<br><code>cargo xtask e2e --repro {seed}/{name}</code>",
                escaped(error)
            ),
        };
        put(&mut table, format_args!("<tr><td>{words}<td class=\"n\">{:.1}{verdict}", took.as_secs_f64()));
    }
    table + "</table>"
}

/// A link to a folder beside the page, if it is still there.
fn link(root: &Path, folder: &Path, words: &str) -> String {
    match folder.strip_prefix(root) {
        Ok(relative) if folder.exists() => {
            format!("<a href=\"{}/\">{}</a>", escaped(&relative.display().to_string()), escaped(words))
        }
        _ => escaped(words),
    }
}

fn put(page: &mut String, words: std::fmt::Arguments<'_>) {
    let _infallible = page.write_fmt(words);
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_tells_each_service_under_each_fault_and_links_to_what_is_left() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("a_b");
        fs::create_dir(&folder).unwrap();
        let cell = |service: &str, broken: &[&str]| Cell {
            service: service.to_owned(),
            store: "flaredb".to_owned(),
            fault: "kill-all".to_owned(),
            proof: "pid 7 <dead>".to_owned(),
            effect: String::new(),
            writes: 41,
            refused: 3,
            broken: broken.iter().map(|&words| words.to_owned()).collect(),
        };
        note(&folder, &[cell("fiberlb", &[]), cell("prismnet", &["a write is lost"])]).unwrap();
        let ended = |error: Option<&str>, folder| Ended {
            name: "a_b".to_owned(),
            seed: 9,
            took: Duration::from_secs(2),
            error: error.map(str::to_owned),
            folder,
        };
        let gone = root.path().join("gone");
        let page = write(root.path(), &[ended(Some("no"), folder), ended(None, gone)]).unwrap();
        let page = fs::read_to_string(page).unwrap();
        for words in [
            "2 scenarios, <span class=\"no\">1 do not hold",
            "pid 7 &lt;dead&gt;",
            "<td class=\"n ok\">41 / 3",
            "a write is lost",
            "<a href=\"a_b/\">a b</a>",
            "--repro 9/a_b",
            "<td>a b<td",
        ] {
            assert!(page.contains(words), "{words} is not in {page}");
        }
    }
}
