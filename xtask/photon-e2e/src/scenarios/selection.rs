//! Commands act in the project that `--project`, `PHOTON_PROJECT` or the context selects.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn lists_questions_and_hints_name_the_selected_project(run: Run) -> Result<()> {
    script(run, "selection/sources.sh").await
}

pub(super) async fn no_command_changes_an_unselected_project(run: Run) -> Result<()> {
    script(run, "selection/all_commands.sh").await
}
