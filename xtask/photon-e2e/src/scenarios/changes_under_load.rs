//! No command interrupts anything by surprise. Each scenario runs one table of `changes_under_load/tables`
//! while clients use two projects; `changes_under_load/harness.sh` describes the rows.

use anyhow::Result;

use super::{Run, instances::guest::GuestFiles, scripts::run_script};

pub(super) async fn changes_under_load_sites(run: Run) -> Result<()> {
    run_table(run, "sites").await
}

pub(super) async fn changes_under_load_fiberlb(run: Run) -> Result<()> {
    run_table(run, "fiberlb").await
}

pub(super) async fn changes_under_load_prismnet(run: Run) -> Result<()> {
    run_table(run, "prismnet").await
}

pub(super) async fn changes_under_load_routing(run: Run) -> Result<()> {
    run_table(run, "routing").await
}

pub(super) async fn changes_under_load_plasmavmc(run: Run) -> Result<()> {
    run_table(run, "plasmavmc").await
}

pub(super) async fn changes_under_load_disks(run: Run) -> Result<()> {
    run_table(run, "disks").await
}

pub(super) async fn changes_under_load_lightningstor(run: Run) -> Result<()> {
    run_table(run, "lightningstor").await
}

pub(super) async fn changes_under_load_flashdns(run: Run) -> Result<()> {
    run_table(run, "flashdns").await
}

pub(super) async fn changes_under_load_nodes(run: Run) -> Result<()> {
    run_table(run, "nodes").await
}

pub(super) async fn changes_under_load_cloud(run: Run) -> Result<()> {
    run_table(run, "cloud").await
}

pub(super) async fn changes_under_load_apply(run: Run) -> Result<()> {
    run_table(run, "apply").await
}

pub(super) async fn changes_under_load_migrate(run: Run) -> Result<()> {
    run_table(run, "migrate").await
}

async fn run_table(run: Run, table: &str) -> Result<()> {
    GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    run_script(run.dir, "changes_under_load/run.sh", vec![("TABLE", table.to_owned())]).await
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        fs,
        path::{Path, PathBuf},
    };

    use crate::scenarios::catalog;

    const CALLERS: [&str; 3] = ["shop", "crew", "operator"];

    fn source(path: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
    }

    fn tables() -> Vec<PathBuf> {
        let entries = fs::read_dir(source("src/scenarios/changes_under_load/tables")).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    /// Returns the lines of the form `key: value`.
    fn read_fields(path: &Path) -> Vec<(String, String)> {
        let text = fs::read_to_string(path).unwrap();
        let lines = text.lines().filter(|line| !line.starts_with(['#', ' ']));
        let fields = lines.filter_map(|line| line.split_once(": "));
        fields.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Returns the commands of some command lines, such as `vm stop` for `vm stop web --now`.
    fn commands_of(lines: impl Iterator<Item = String>) -> BTreeSet<String> {
        // This page is generated from the CLI's definition.
        let reference = fs::read_to_string(source("../../docs/reference/commands.md")).unwrap();
        let commands: Vec<_> = reference
            .lines()
            .filter_map(|line| line.strip_prefix("##")?.trim_start_matches('#').strip_prefix(" photon "))
            .collect();
        let command_of = |line: String| {
            let padded = format!("{line} ");
            let matches =
                commands.iter().copied().filter(|command| padded.starts_with(&format!("{command} ")));
            matches.max_by_key(|command| command.len()).map_or(line, str::to_owned)
        };
        lines.map(command_of).collect()
    }

    #[test]
    fn every_changing_command_has_a_row_or_a_reason() {
        let selection = read_fields(&source("src/scenarios/selection/commands.txt")).into_iter();
        let changing = commands_of(selection.filter(|(key, _)| key != "setup").map(|(_, line)| line));
        let fields = tables().into_iter().flat_map(|table| read_fields(&table));
        let rows = fields.filter(|(key, _)| CALLERS.contains(&key.as_str()));
        let tested = commands_of(rows.map(|(_, line)| line));
        let reasons = read_fields(&source("src/scenarios/changes_under_load/omitted.txt"));
        let omitted: BTreeSet<_> =
            reasons.iter().flat_map(|(commands, _)| commands.split(", ")).map(str::to_owned).collect();
        let covered = &tested | &omitted;

        let missing = &changing - &covered;
        assert!(
            missing.is_empty(),
            "add a row to changes_under_load/tables, or a reason to omitted.txt: {missing:?}"
        );
        let unknown = &covered - &changing;
        assert!(unknown.is_empty(), "selection/commands.txt has no such commands: {unknown:?}");
        let outdated = &tested & &omitted;
        assert!(outdated.is_empty(), "these have a row, so remove them from omitted.txt: {outdated:?}");
    }

    #[test]
    fn every_table_has_a_scenario() {
        for table in tables() {
            let name = format!("changes_under_load_{}", table.file_stem().unwrap().display());
            assert!(catalog::all().any(|(_, scenario)| scenario.name == name), "the catalog lacks {name}");
        }
    }
}
