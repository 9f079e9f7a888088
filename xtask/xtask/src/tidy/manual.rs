//! Rules of the documentation: links resolve, the index lists every page, guides are short, and only the upgrade
//! pages and the changelog describe earlier releases.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};
use xtask::markdown;

use super::files;

const INDEX: &str = "docs/README.md";
const GUIDE_DIRS: [&str; 2] = ["docs/guides/", "docs/operations/"];
const GUIDE_WORDS_MAX: usize = 1_800;
/// A table of reference, at the path that alerts and the console name.
const PROBLEMS: &str = "docs/operations/problems.md";
const UPGRADE: &str = "docs/operations/upgrading.md";
const OLD_RELEASES: &str = "docs/operations/upgrading-old-releases.md";
const HISTORY_PHRASES: [&str; 12] = [
    "this release",
    "earlier release",
    "older release",
    "previous release",
    "older node",
    "nodes are upgraded",
    "members are upgraded",
    "upgraded cloud",
    "version 0.",
    "release 0.",
    "before 0.",
    "since 0.",
];

pub(super) fn check(root: &Path) -> Result<Vec<String>> {
    let index = fs::read_to_string(root.join(INDEX)).context(INDEX)?;
    let mut findings = Vec::new();
    for file in files::sources(root, "md")? {
        let text = fs::read_to_string(&file).with_context(|| format!("{} cannot be read", file.display()))?;
        let name = file.strip_prefix(root)?.display().to_string();
        let mut problems = broken_links(&file, &text);
        problems.extend(violations(&name, &text, &index));
        findings.extend(problems.into_iter().map(|problem| format!("{name}: {problem}")));
    }
    Ok(findings)
}

fn broken_links(file: &Path, text: &str) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, fragment) in markdown::relative_links(text) {
        let target = if path.is_empty() { file.to_owned() } else { file.with_file_name(path) };
        let has_heading = |page: String| markdown::anchors(&page).any(|anchor| anchor == fragment);
        if !target.exists() {
            problems.push(format!("links to {path}, which does not exist"));
        } else if !fragment.is_empty() && !fs::read_to_string(&target).is_ok_and(has_heading) {
            problems.push(format!("links to {path}#{fragment}, but there is no such heading"));
        }
    }
    problems
}

fn violations(name: &str, text: &str, index: &str) -> Vec<String> {
    let mut problems = Vec::new();
    let page = name.strip_prefix("docs/").filter(|_| name != INDEX);
    if page.is_some_and(|page| markdown::relative_links(index).all(|(path, _)| path != page)) {
        problems.push(format!("is missing from {INDEX}, so the console's search does not find it"));
    }
    let words = text.split_whitespace().count();
    if words > GUIDE_WORDS_MAX && name != PROBLEMS && GUIDE_DIRS.iter().any(|dir| name.starts_with(dir)) {
        problems.push(format!("has {words} words; split a guide that has more than {GUIDE_WORDS_MAX}"));
    }
    let is_for_users = name == "README.md" || page.is_some_and(|page| !page.starts_with("development/"));
    if is_for_users && ![UPGRADE, OLD_RELEASES].contains(&name) {
        let prose: Vec<_> = markdown::prose(text).flat_map(str::split_whitespace).collect();
        let prose = prose.join(" ").to_lowercase();
        for phrase in HISTORY_PHRASES.iter().filter(|phrase| prose.contains(*phrase)) {
            problems.push(format!("says {phrase:?}; history belongs in {UPGRADE} or the changelog"));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: &str = "[a](guides/a.md) [b](reference/b.md#limits) [c](operations/upgrading.md)";

    #[test]
    fn link_needs_its_file_and_heading() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.md");
        let text = "## Add a `disk`?\n```\n# comment\n```\n[1](#add-a-disk) [2](a.md#comment) [3](b.md) [4](https://a/b)";
        fs::write(&file, text).unwrap();

        let expected =
            ["links to a.md#comment, but there is no such heading", "links to b.md, which does not exist"];
        assert_eq!(broken_links(&file, text), expected);
    }

    #[test]
    fn history_is_allowed_only_on_the_upgrade_page() {
        let text = "Earlier\nreleases differ.";

        assert_eq!(violations("docs/reference/b.md", text, LISTING).len(), 1);
        assert_eq!(violations("README.md", text, LISTING).len(), 1);
        assert!(violations(UPGRADE, text, LISTING).is_empty());
        assert!(violations("CHANGELOG.md", text, LISTING).is_empty());
    }

    #[test]
    fn long_guide_and_unlisted_page_are_reported() {
        let long = "word ".repeat(GUIDE_WORDS_MAX + 1);

        assert_eq!(violations("docs/guides/a.md", &long, LISTING).len(), 1);
        assert!(violations("docs/reference/b.md", &long, LISTING).is_empty());
        assert_eq!(violations("docs/guides/new.md", "", LISTING).len(), 1);
    }
}
