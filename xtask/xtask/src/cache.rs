//! The cache of downloads and build products, outside the clone.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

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

/// Returns the directory of an external suite or program, which `populate` fills on first use.
pub fn suite(name: &str, populate: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let suites = dir()?.join("suites");
    fs::create_dir_all(&suites)?;
    // Another scenario may be populating the same directory.
    let lock = fs::File::create(suites.join(format!("{name}.lock")))?;
    lock.lock()?;
    let dir = suites.join(name);
    let ready = dir.join("ready");
    if !ready.exists() {
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        fs::create_dir_all(&dir)?;
        populate(&dir).with_context(|| format!("{name} cannot be fetched and built"))?;
        fs::write(ready, "")?;
    }
    Ok(dir)
}
