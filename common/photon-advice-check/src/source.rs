//! Finds the product's source files, and knows which of them run in a command-line program.

use std::{fs, path::Path};

use crate::lexer::{self, Token};

/// Directories without code of the product.
const SKIPPED: [&str; 11] = [
    "benches",
    "examples",
    "flaredb-sim",
    "node_modules",
    "photon-advice-check",
    "photon-testkit",
    "proto",
    "target",
    "tests",
    "vendor",
    "xtask",
];

/// The modules whose messages only the program's own commands print. The first has its `main`.
const CLIENTS: [(&str, &[&str]); 3] = [
    (
        "photon",
        &[
            "photon/photon-cli/src",
            "photon/photon-backup/src",
            "photon/photon-client/src",
            "photon/photon-project-file/src",
            "photon/photon-up/src",
            "flaredb/flaredb-client/src/commands",
            "common/photon-runtime/src/operator",
        ],
    ),
    (
        "flaredb",
        &[
            "flaredb/flaredb-server/src/cli",
            "flaredb/flaredb-client/src/commands",
            "common/photon-runtime/src/operator",
        ],
    ),
    (
        "chainfire",
        &[
            "chainfire/chainfire-server/src/cli",
            "chainfire/chainfire-server/src/operator",
            "chainfire/chainfire-server/src/restore",
            "common/photon-runtime/src/operator",
        ],
    ),
];

pub(crate) struct File {
    /// Relative to the workspace.
    pub(crate) path: String,
    pub(crate) text: String,
}

/// A Rust file with its tokens.
pub(crate) struct Source<'a> {
    pub(crate) path: &'a str,
    text: &'a str,
    pub(crate) tokens: Vec<Token<'a>>,
}

impl<'a> Source<'a> {
    pub(crate) fn new(file: &'a File) -> Self {
        Self { path: &file.path, text: &file.text, tokens: lexer::tokenize(&file.text) }
    }

    pub(crate) fn describe_line(&self, offset: usize) -> String {
        format!("line {}", self.text[..offset].matches('\n').count() + 1)
    }

    pub(crate) fn has_main_of(&self, program: &str) -> bool {
        CLIENTS.iter().any(|(name, modules)| {
            let suffix = self.path.strip_prefix(modules[0]);
            *name == program && matches!(suffix, Some(".rs" | "/lib.rs"))
        })
    }
}

/// Returns the command-line programs that the file belongs to. There are none for a server's file.
pub(crate) fn clients_of(path: &str) -> Vec<&'static str> {
    let contains =
        |module: &&str| path.strip_prefix(module).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'));
    CLIENTS.iter().filter(|(_, modules)| modules.iter().any(contains)).map(|(name, _)| *name).collect()
}

/// Reads the Rust files of `program`, and all others that may name it or an option.
pub(crate) fn load(root: &Path, program: &str) -> Vec<File> {
    let mut files = read_all(root, "", ".rs");
    let test_modules: Vec<_> = files.iter().flat_map(test_modules).collect();
    let invocation = format!("{program} ");
    files.retain(|file| {
        let is_in = |module: &String| {
            file.path.strip_prefix(module).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
        };
        let is_relevant = clients_of(&file.path).contains(&program)
            || file.text.contains(&invocation)
            || (program == "photon" && file.text.contains("--"));
        is_relevant && file.path.contains("/src/") && !test_modules.iter().any(is_in)
    });
    files
}

/// Reads the files below `root/dir` whose names end with `suffix`. `dir` is empty or ends with a slash.
pub(crate) fn read_all(root: &Path, dir: &str, suffix: &str) -> Vec<File> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root.join(dir)).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{dir}{name}");
        if !entry.file_type().unwrap().is_dir() {
            if name.ends_with(suffix) {
                files.push(File { path, text: fs::read_to_string(entry.path()).unwrap() });
            }
        } else if !name.starts_with('.') && !SKIPPED.contains(&name.as_str()) {
            files.extend(read_all(root, &format!("{path}/"), suffix));
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

/// Returns the paths, without `.rs`, of the modules that the file declares under `#[cfg(test)]`.
fn test_modules(file: &File) -> Vec<String> {
    let stem = file.path.trim_end_matches(".rs");
    let dir = ["/lib", "/main", "/mod"].iter().find_map(|name| stem.strip_suffix(name)).unwrap_or(stem);
    let declarations = file.text.split("#[cfg(test)]\n").skip(1).filter_map(|rest| rest.lines().next());
    let names = declarations.filter_map(|line| line.split_once("mod ")?.1.strip_suffix(';'));
    names.map(|name| format!("{dir}/{name}")).collect()
}
