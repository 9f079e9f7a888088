//! Finds the commands and the options in a message.

use std::ops::Range;

/// The words with which a sentence continues after a command that is not in backticks.
const PROSE: [&str; 19] = [
    "a", "again", "and", "at", "does", "first", "for", "if", "in", "instead", "is", "lists", "of", "or",
    "shows", "then", "there", "to", "with",
];

/// A command in a message.
#[derive(Debug)]
pub(crate) struct Suggestion {
    /// The arguments, without the program's name and without quotes.
    pub(crate) args: Vec<String>,
    /// Its position in the message.
    pub(crate) span: Range<usize>,
}

/// Returns the commands of `program` in `message`.
pub(crate) fn find(program: &str, message: &str) -> Vec<Suggestion> {
    let mut suggestions = Vec::new();
    for (start, _) in message.match_indices(program) {
        let before = &message[..start];
        let after = &message[start + program.len()..];
        // `{photon}` is the program's path.
        let after = after.strip_prefix('}').filter(|_| before.ends_with('{')).unwrap_or(after);
        let is_in_word = before.ends_with(|c: char| c.is_alphanumeric() || "_-./=".contains(c));
        let has_arguments = after
            .strip_prefix(' ')
            .is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_lowercase() || "-{".contains(c)));
        // As in `--cluster photon`.
        let is_value =
            before.strip_suffix(' ').and_then(|text| text.rsplit(' ').next()).is_some_and(is_option);
        if is_in_word || is_value || !has_arguments {
            continue;
        }
        let is_example = before.ends_with("\n  ") || before.ends_with('{');
        let (args, rest) = read_arguments(after, is_example || before.ends_with('`'));
        if !args.is_empty() {
            suggestions.push(Suggestion { args, span: start..message.len() - rest.len() });
        }
    }
    suggestions
}

fn is_option(word: &str) -> bool {
    word.starts_with('-') && word.ends_with(char::is_alphanumeric)
}

/// Returns the arguments at the start of `text`, and the rest. No prose follows a delimited command.
fn read_arguments(mut text: &str, is_delimited: bool) -> (Vec<String>, &str) {
    let mut args = Vec::new();
    while text.starts_with(' ') {
        let next = text.trim_start_matches(' ');
        if let Some(continued) = next.strip_prefix("\\\n") {
            text = continued;
            continue;
        }
        let (word, rest) = next.split_at(word_length(next));
        let is_shell_syntax = ["|", "||", "&&", "&", ">", ">>", "<", "2>", "#"].contains(&word);
        let bare =
            if word.ends_with("..") || word == "." { word } else { word.trim_end_matches(['.', ',', ':']) };
        if bare.is_empty() || is_shell_syntax || (!is_delimited && PROSE.contains(&bare)) {
            break;
        }
        args.push(bare.trim_matches(['\'', '"']).to_owned());
        text = rest;
        if bare != word {
            break;
        }
    }
    (args, text)
}

fn word_length(text: &str) -> usize {
    let mut closing = None;
    for (offset, character) in text.char_indices() {
        match (closing, character) {
            (Some(expected), _) if character == expected => closing = None,
            (Some(_), _) => {}
            (None, '{') => closing = Some('}'),
            (None, '\'' | '"') if offset == 0 || text[..offset].ends_with('=') => closing = Some(character),
            (None, ' ' | '\n' | '`' | ';' | '(' | ')' | '"') => return offset,
            (None, _) => {}
        }
    }
    text.len()
}

/// Returns the long options in `message` that are outside its commands, without their dashes.
pub(crate) fn lone_options(message: &str) -> Vec<&str> {
    let mut starts: Vec<_> = message.match_indices("--").map(|(start, _)| start).collect();
    if !starts.is_empty() {
        let commands: Vec<_> =
            ["photon", "flaredb", "chainfire"].iter().flat_map(|program| find(program, message)).collect();
        starts.retain(|start| !commands.iter().any(|command| command.span.contains(start)));
    }
    let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let mut options = Vec::new();
    for start in starts {
        let rest = &message[start + 2..];
        let (name, after) = rest.split_at(rest.find(|c| !is_name(c)).unwrap_or(rest.len()));
        let is_in_word = message[..start].ends_with(|c: char| c.is_alphanumeric() || c == '-');
        let is_whole = !(name.ends_with('-') && after.starts_with('{'));
        if name.starts_with(|c: char| c.is_ascii_lowercase()) && is_whole && !is_in_word {
            options.push(name);
        }
    }
    options
}
