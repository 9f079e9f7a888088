//! Chooses profile names for `~/.aws/config`. AWS tools reject the whole file if two sections have the same
//! name.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

const STDOUT: &str = "/proc/self/fd/1";

pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    is_valid.then(|| text.to_owned()).ok_or("expected 1 to 64 letters, digits, dots, hyphens and underscores")
}

/// Returns the section names in the file that stdout is redirected to, or `None` if stdout is not a regular
/// file.
pub(super) fn redirected_sections() -> Option<Vec<String>> {
    read_sections(Path::new(STDOUT))
}

/// The sections of the user's AWS configuration.
pub(super) fn configured_sections() -> Vec<String> {
    let file = env::var_os("AWS_CONFIG_FILE")
        .map(PathBuf::from)
        .or_else(|| Some(env::home_dir()?.join(".aws/config")));
    file.and_then(|file| read_sections(&file)).unwrap_or_default()
}

fn read_sections(file: &Path) -> Option<Vec<String>> {
    file.is_file().then(|| sections(&String::from_utf8_lossy(&fs::read(file).unwrap_or_default())))
}

fn sections(text: &str) -> Vec<String> {
    let headers = text.lines().filter_map(|line| line.trim().strip_prefix('[')?.split_once(']'));
    headers.map(|(name, _)| name.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

pub(super) fn is_taken(name: &str, sections: &[String]) -> bool {
    ["profile", "services"].iter().any(|kind| sections.contains(&format!("{kind} {name}")))
}

/// The first unused name of `photon`, `photon-2`, `photon-3` and so on.
pub(super) fn unused_name(sections: &[String]) -> String {
    let numbered = (2..=sections.len() + 1).map(|number| format!("photon-{number}"));
    ["photon".to_owned()]
        .into_iter()
        .chain(numbered)
        .find(|name| !is_taken(name, sections))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_profile_name_avoids_existing_sections() {
        for (text, name) in [
            ("", "photon"),
            ("# [profile photon]\n[profile photons]", "photon"),
            ("[profile  photon] # old\r\n", "photon-2"),
            ("[profile photon]\n[services photon-2]", "photon-3"),
        ] {
            assert_eq!(unused_name(&sections(text)), name, "{text}");
        }
    }
}
