//! The cache of downloads and build products, outside the clone.

use std::{env, path::PathBuf};

use anyhow::{Context as _, Result};

/// Returns the cache directory, normally `~/.cache/photoncloud`.
///
/// # Errors
/// If neither `XDG_CACHE_HOME` nor `HOME` is set.
pub fn dir() -> Result<PathBuf> {
    if let Some(cache_home) = env::var_os("XDG_CACHE_HOME").filter(|cache_home| !cache_home.is_empty()) {
        return Ok(PathBuf::from(cache_home).join("photoncloud"));
    }
    let home = env::var_os("HOME").context("HOME is not set; set it, or XDG_CACHE_HOME")?;
    Ok(PathBuf::from(home).join(".cache/photoncloud"))
}
