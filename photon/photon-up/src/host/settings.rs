//! A copy of a node's configuration files and units, which an earlier program may need back.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

use crate::{
    files::{ConfigWriter, write},
    install::{self, UNIT_DIR},
    paths::Paths,
};

/// The files as they were.
pub(super) struct Settings {
    files: Vec<(PathBuf, String, fs::Metadata)>,
    units: Vec<String>,
}

impl Settings {
    pub(super) fn read(paths: &Paths) -> Result<Self> {
        let units = install::installed_units();
        let mut names: Vec<_> = units.iter().map(|unit| Path::new(UNIT_DIR).join(unit)).collect();
        for dir in [paths.configs.as_path(), ConfigWriter::new(&paths.data, &paths.configs).base_dir()] {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
            names
                .extend(entries.filter(|file| file.extension().is_some_and(|extension| extension == "toml")));
        }
        let mut files = Vec::new();
        for name in names {
            let text = fs::read_to_string(&name);
            let text = text.with_context(|| format!("{} cannot be read", name.display()))?;
            let metadata = fs::metadata(&name)?;
            files.push((name, text, metadata));
        }
        Ok(Self { files, units })
    }

    /// Writes the files back, and removes the units that are new.
    pub(super) fn restore(&self) -> Result<()> {
        for (name, text, metadata) in &self.files {
            write(name, text, metadata.mode())?;
            chown(name, Some(metadata.uid()), Some(metadata.gid()))?;
        }
        for unit in install::installed_units().iter().filter(|unit| !self.units.contains(unit)) {
            install::remove_unit(unit)?;
        }
        install::run_command("systemctl", &["daemon-reload"])
    }
}
