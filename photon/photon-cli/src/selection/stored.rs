//! The project of each context.
//!
//! Earlier releases refuse a contexts file with unknown fields, so the projects are in a file beside it.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use anyhow::Result;
use photon_runtime::{operator::Contexts, read_text};

use crate::{failure::Misuse, login::write_atomically};

fn path() -> Result<PathBuf> {
    Ok(Contexts::path()?.with_extension("projects.json"))
}

/// Returns each context's project, as a name or an ID.
pub(crate) fn read() -> Result<BTreeMap<String, String>> {
    let path = path()?;
    match read_text(&path).and_then(|text| Ok(serde_json::from_str(&text)?)) {
        Ok(projects) => Ok(projects),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(Misuse(format!("{} cannot be used: {error}", path.display())).into()),
    }
}

/// Returns the project of the named or current context. A command that needs a context reports its absence.
pub(crate) fn of_context(name: Option<&str>) -> Result<Option<String>> {
    let Ok(name) = crate::context::name(name) else { return Ok(None) };
    Ok(read()?.remove(&name))
}

pub(crate) fn write(context: &str, project: Option<&str>) -> Result<()> {
    let mut projects = read()?;
    let previous = match project {
        Some(project) => projects.insert(context.to_owned(), project.to_owned()),
        None => projects.remove(context),
    };
    if previous.as_deref() == project {
        return Ok(());
    }
    let path = path()?;
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    write_atomically(&path, &serde_json::to_string_pretty(&projects)?)
}
