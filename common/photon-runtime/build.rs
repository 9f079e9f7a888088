//! Generates `git_head_log!`, from which binaries read their commit.
//!
//! The macro names Git's log of `HEAD` instead of containing the commit. A new commit therefore recompiles
//! the binaries that expand it, but neither this crate nor the libraries above it.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// The workspace root, relative to this package and to each package with a binary.
const ROOT: &str = "../..";

fn main() -> io::Result<()> {
    rerun_if_changed(Path::new("build.rs"));
    let log = git_dir().and_then(|dir| include_log(&dir).or_else(literal_log));
    let log = log.as_deref().unwrap_or("&[]");
    let source = format!("#[doc(hidden)] #[macro_export] macro_rules! git_head_log {{ () => {{ {log} }} }}");
    let out_dir = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?;
    fs::write(Path::new(&out_dir).join("git_head_log.rs"), source)
}

/// Does not search parent directories: unpacked sources may be inside an unrelated repository.
fn git_dir() -> Option<PathBuf> {
    let dot_git = Path::new(ROOT).join(".git");
    if dot_git.is_dir() {
        return Some(dot_git);
    }
    // A worktree or a submodule.
    let link = fs::read_to_string(&dot_git).ok()?;
    rerun_if_changed(&dot_git);
    Some(Path::new(ROOT).join(link.strip_prefix("gitdir:")?.trim()))
}

fn include_log(git_dir: &Path) -> Option<String> {
    let log = git_dir.join("logs/HEAD");
    if log.metadata().ok()?.len() == 0 {
        return None;
    }
    // Commits do not touch these files, but they disappear with the repository.
    let markers = ["description", "commondir", "config"].map(|name| git_dir.join(name));
    rerun_if_changed(markers.iter().find(|marker| marker.exists())?);
    let path = log.to_str()?;
    if log.is_absolute() {
        return Some(format!("include_bytes!({path:?})"));
    }
    Some(format!(r#"include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/", {path:?}))"#))
}

/// The fallback for a repository without a reflog: embeds the commit, so each commit recompiles this crate.
fn literal_log() -> Option<String> {
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = Path::new(ROOT).join(rev_parse(&["--git-path", name])?);
        if path.exists() {
            rerun_if_changed(&path);
        }
    }
    Some(format!(r#"b"0 {}\n""#, rev_parse(&["HEAD"])?))
}

fn rev_parse(args: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(args).current_dir(ROOT).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn rerun_if_changed(path: &Path) {
    println!("cargo:rerun-if-changed={}", path.display());
}
