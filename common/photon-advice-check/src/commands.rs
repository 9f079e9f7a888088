//! Checks the commands that string literals, word lists and help texts suggest.

use std::collections::HashMap;

use crate::{
    Finding,
    grammar::{Grammar, all_commands, help_texts},
    lexer::{Token, elements, leaves},
    source::Source,
    suggestion,
};

/// The subcommands of `photon` whose modules build commands with `command(&[…])`, which adds the subcommand.
const SERVICES: [&str; 3] = ["lb", "net", "vm"];

pub(crate) fn check_text(grammar: &mut Grammar, text: &str) -> Vec<String> {
    let mut suggestions = suggestion::find(&grammar.name(), text);
    suggestions.retain(|suggestion| !suggestion.args.iter().any(|arg| arg == "[OPTIONS]"));
    suggestions.iter().filter_map(|suggestion| grammar.check(&suggestion.args)).collect()
}

pub(crate) fn check_help(grammar: &mut Grammar) -> Vec<Finding> {
    let commands = all_commands(grammar.root());
    let pages: Vec<_> =
        commands.into_iter().map(|(path, command)| (help_texts(&path, command), path)).collect();
    let mut findings = Vec::new();
    for (texts, path) in pages {
        // Examples are string literals, which `check_sources` reads.
        for text in texts.iter().filter(|text| !text.starts_with("Examples:")) {
            for problem in check_text(grammar, text) {
                findings.push(Finding { place: path.clone(), problem, detail: "help".to_owned() });
            }
        }
    }
    findings
}

pub(crate) fn check_sources(grammar: &mut Grammar, sources: &[Source<'_>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in sources {
        let mut report = |problem, offset| {
            findings.push(Finding {
                place: source.path.to_owned(),
                problem,
                detail: source.describe_line(offset),
            });
        };
        for token in leaves(&source.tokens) {
            if let Token::Text(text, offset) = token {
                check_text(grammar, text).into_iter().for_each(|problem| report(problem, *offset));
            }
        }
        if grammar.name() == "photon" {
            let mut lists = Vec::new();
            find_word_lists(&source.tokens, &mut HashMap::new(), &mut lists);
            for list in lists {
                let Some(Token::Text(_, offset)) = list.first() else { continue };
                if let Some(problem) = check_word_list(grammar, source.path, list) {
                    report(problem, *offset);
                }
            }
        }
    }
    findings
}

/// Collects the last argument of each `.command(…)`: an array, or a variable that was set to one.
fn find_word_lists<'t, 'a>(
    tokens: &'t [Token<'a>],
    arrays: &mut HashMap<&'a str, &'t [Token<'a>]>,
    lists: &mut Vec<&'t [Token<'a>]>,
) {
    for index in 0..tokens.len() {
        match &tokens[index..] {
            [Token::Atom(name), Token::Atom("="), Token::Group('[', words), ..]
            | [Token::Atom(name), Token::Atom("="), Token::Atom("vec"), _, Token::Group('[', words), ..] => {
                arrays.insert(name, words);
            }
            [Token::Atom("."), Token::Atom("command"), Token::Group('(', arguments), ..] => {
                match elements(arguments).last().and_then(<[_]>::last) {
                    Some(Token::Group('[', words)) => lists.push(words),
                    Some(Token::Atom(name)) => lists.extend(arrays.get(name)),
                    _ => {}
                }
            }
            [Token::Group(_, inner), ..] => find_word_lists(inner, arrays, lists),
            _ => {}
        }
    }
}

/// The file's path names the service. Outside a service's directory, any service will do.
fn check_word_list(grammar: &mut Grammar, path: &str, list: &[Token<'_>]) -> Option<String> {
    let own = SERVICES.into_iter().find(|service| path.split(['/', '.']).any(|part| part == *service));
    let mut problem = None;
    for service in SERVICES.into_iter().filter(|service| own.is_none_or(|own| own == *service)) {
        let mut args = vec![service.to_owned()];
        args.extend(elements(list).map(|element| element[0].text().unwrap_or("{}").to_owned()));
        problem = Some(grammar.check(&args)?);
    }
    problem
}
