//! The cache of downloads and build products, outside the clone.

use std::{env, path::PathBuf};

use anyhow::{Context as _, Result};

/// `~/.cache/photoncloud`.
///
/// # Errors
/// When neither `XDG_CACHE_HOME` nor `HOME` says where caches are.
pub fn folder() -> Result<PathBuf> {
    if let Some(folder) = env::var_os("XDG_CACHE_HOME").filter(|folder| !folder.is_empty()) {
        return Ok(PathBuf::from(folder).join("photoncloud"));
    }
    let home = env::var_os("HOME").context("HOME is not set; set it, or XDG_CACHE_HOME")?;
    Ok(PathBuf::from(home).join(".cache/photoncloud"))
}
