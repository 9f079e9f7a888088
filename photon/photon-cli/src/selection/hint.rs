//! Names the selected project in suggested commands, so that a pasted command acts in the same project.

use clap::Command;
use photon_client::translation::shell_quote;

use super::{current, is_cloud_wide};
use crate::convention;

const PROGRAM: &str = "photon ";

/// Returns the value of `--project` for a suggested command, which is empty if nothing is selected.
pub(crate) fn project() -> String {
    super::project().and_then(|_| super::name()).unwrap_or_default()
}

/// Like [`project`], for a resource of the project `owner_id` that the command may have found by its ID.
pub(crate) fn project_of(owner_id: &str) -> String {
    let selection = current();
    if selection.project.is_none() && selection.names_an_id { owner_id.to_owned() } else { project() }
}

/// Adds the selected project to the commands in a message, which may come from a server.
pub(crate) fn qualify(message: &str) -> String {
    if message.contains(PROGRAM) { qualify_with(message, &project()) } else { message.to_owned() }
}

pub(crate) fn qualify_with(message: &str, project: &str) -> String {
    if project.is_empty() || !message.contains(PROGRAM) {
        return message.to_owned();
    }
    let photon = convention::command();
    let mut parts: Vec<_> = message.split(PROGRAM).map(str::to_owned).collect();
    for part in parts.iter_mut().skip(1) {
        if let Some(offset) = option_offset(&photon, part) {
            part.insert_str(offset, &format!(" --project {}", shell_quote(project)));
        }
    }
    parts.join(PROGRAM)
}

/// If `text` starts with a project's command that names no project, returns the end of its subcommands. The end
/// of its arguments cannot be told from the prose that follows.
fn option_offset(photon: &Command, text: &str) -> Option<usize> {
    let line = text.split([';', '`', '\n']).next()?;
    if line.split(' ').any(|word| ["--project", "--all-projects", "--join", "--help"].contains(&word)) {
        return None;
    }
    let mut command = photon;
    let mut names = Vec::new();
    let mut offset = 0;
    for word in line.split([' ', ',', '.', ')']) {
        command = command.find_subcommand(word)?;
        names.push(command.get_name());
        offset += word.len();
        if !command.has_subcommands() {
            let path = names.join(" ");
            return (!is_cloud_wide(&path) && names.len() > 1).then_some(offset);
        }
        offset += 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_project_commands_get_the_option() {
        assert_eq!(
            qualify_with("see photon vm ls, or `photon storage bucket create b`", "shop"),
            "see photon vm ls --project shop, or `photon storage bucket create --project shop b`"
        );
        for message in
            ["photon vm start a --project b", "see photon storage disk list", "photon is up", "photon "]
        {
            assert_eq!(qualify_with(message, "shop"), message);
        }
    }
}
