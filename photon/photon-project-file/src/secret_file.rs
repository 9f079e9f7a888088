//! The local file that gets an access key's secret. It is empty while the key is being created, so a later run
//! sees that the secret was lost.

use std::{
    fs::{self, File, Permissions},
    io::ErrorKind,
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    content,
    json::Json as _,
    resource::{Id, ProjectFile, of_kind},
    state::State,
};

/// Only the project file decides the path. The cloud's copy of it is never used.
pub(crate) fn path(file: &ProjectFile, key: &Id) -> Option<PathBuf> {
    let path = file.resources.get(key)?.values["secret-file"].text();
    (!path.is_empty()).then(|| content::resolve(&file.path, path))
}

pub(crate) fn mark_lost_secrets(file: &ProjectFile, state: &mut State) {
    for key in of_kind(&file.resources, "access-key", "") {
        let metadata = path(file, &key.id).and_then(|path| path.metadata().ok());
        if let Some(current) = state.resources.get_mut(&key.id)
            && metadata.is_some_and(|metadata| metadata.len() == 0)
        {
            current.row["unusable"] = "its secret-file is empty".into();
        }
    }
}

/// Fails if the file has anything but the key that is being replaced.
pub(crate) fn ensure_free(path: &Path, replaced_id: Option<&str>) -> Result<()> {
    let is_free = match fs::read_to_string(path) {
        Ok(text) => path.is_file() && (text.is_empty() || replaced_id.is_some_and(|id| text.contains(id))),
        Err(error) => error.kind() == ErrorKind::NotFound && path.with_file_name(".").is_dir(),
    };
    ensure!(is_free, "secret-file: {} must be a new file in an existing directory", path.display());
    Ok(())
}

pub(crate) fn create_empty(path: &Path) -> Result<File> {
    let result = File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    let file = result.with_context(|| format!("{} cannot be written", path.display()))?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    Ok(file)
}
