//! Checks the commands that the console shows, and its guide's table of tasks for the CLI.
//!
//! Its browser test `parity.js` runs the commands of forms, with their values. This check also covers the
//! commands that no form shows.

use std::{fs, path::Path};

use crate::{
    Finding,
    commands::check_text,
    grammar::Grammar,
    lexer::{Token, elements, tokenize},
    source::{self, File},
};

const PAGES: &str = "photon/photon-console/web/";
const GUIDE: &str = "docs/guides/console.md";

pub(crate) fn check(grammar: &mut Grammar, root: &Path) -> Vec<Finding> {
    let mut files = source::read_all(root, PAGES, ".js");
    files.push(File { path: GUIDE.to_owned(), text: fs::read_to_string(root.join(GUIDE)).unwrap() });
    let mut findings = Vec::new();
    for File { path, text } in &files {
        let mut offset = 0;
        for (line, number) in text.split_inclusive('\n').zip(1..) {
            let mut problems = Vec::new();
            if !["//", "/*", "*", "import "].iter().any(|start| line.trim_start().starts_with(start)) {
                problems = check_text(grammar, &line.replace("${", "{").replace("</", "\n"));
            }
            for (start, call) in line.match_indices("photon(") {
                problems.extend(check_call(grammar, &tokenize(&text[offset + start + call.len()..])));
            }
            for problem in problems {
                findings.push(Finding { place: path.clone(), problem, detail: format!("line {number}") });
            }
            offset += line.len();
        }
    }
    findings
}

/// Checks the subcommand and the names of the options in `photon("net create", [name], { subnet })`.
fn check_call(grammar: &mut Grammar, arguments: &[Token<'_>]) -> Option<String> {
    let mut arguments = elements(arguments);
    let [Token::Text(subcommand, _)] = arguments.next()? else { return None };
    let words: Vec<_> = subcommand.split(' ').chain(["…"]).map(str::to_owned).collect();
    let options = arguments.nth(1).and_then(|argument| argument[0].group('{')).unwrap_or_default();
    let names = elements(options).filter_map(|entry| entry[0].text().or_else(|| entry[0].identifier()));
    let mut variants = names.map(|name| [words.clone(), vec![format!("--{name}")]].concat());
    grammar.check(&words).or_else(|| variants.find_map(|args| grammar.check(&args)))
}
