//! File conventions: each source file starts with a module comment, has a limited length, and contains no
//! `todo` macro.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

/// Longer files need a justification.
const LINES_MAX: usize = 600;

/// The phrase that introduces the justification in the module comment.
const REASON: &str = "Long because";

pub(super) fn check(root: &Path) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    for file in sources(root, "rs")? {
        let text = fs::read_to_string(&file).with_context(|| format!("{} cannot be read", file.display()))?;
        let name = file.strip_prefix(root).unwrap_or(&file).display().to_string();
        findings.extend(violations(&text).into_iter().map(|problem| format!("{name}: {problem}")));
    }
    Ok(findings)
}

fn violations(text: &str) -> Vec<String> {
    let mut problems = Vec::new();
    if !text.starts_with("//!") {
        problems.push("does not open with `//!`".to_owned());
    }
    let module_comment: String = text.lines().take_while(|line| line.starts_with("//!")).collect();
    let lines = text.lines().count();
    if lines > LINES_MAX && !module_comment.contains(REASON) {
        problems.push(format!("{lines} lines; over {LINES_MAX} need a \"{REASON} …\" in the first comment"));
    }
    let todo_macro = ["to", "do!("].concat();
    if text.contains(&todo_macro) {
        problems.push("is unfinished".to_owned());
    }
    problems
}

/// Lists the files with `extension` recursively, skipping build output and hidden directories.
pub(super) fn sources(dir: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("{} cannot be read", dir.display()))? {
        let path = entry?.path();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if path.is_dir() && name != "target" && name != "node_modules" && !name.starts_with('.') {
            files.extend(sources(&path, extension)?);
        } else if path.extension().is_some_and(|actual| actual == extension) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_missing_module_comment_and_long_file() {
        assert_eq!(violations("fn main() {}").len(), 1);
        let long = "x\n".repeat(601);
        assert_eq!(violations(&format!("//! Why.\n{long}")).len(), 1);
        assert!(violations(&format!("//! Long because it is a table.\n{long}")).is_empty());
    }
}
