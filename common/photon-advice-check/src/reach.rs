//! Works out which commands reach each message that names an option.
//!
//! The walk starts in `main` with the whole program, and follows every reference to an item. A match arm for a
//! variant of a `Subcommand` enum narrows the program to that subcommand. All other conditions count as true.

use std::collections::{HashMap, VecDeque};

use clap::Command;

use crate::{
    items::{Item, Items, Variant},
    lexer::{Token, leaves},
    suggestion::lone_options,
};

/// The names of a `Subcommand` enum and of one of its variants.
type VariantName<'a> = (&'a str, &'a str);
/// The alternatives of a match arm's pattern, each with the variants that it names from the outside in.
type Arm<'a> = Vec<Vec<VariantName<'a>>>;
/// The subcommands that lead to a command or group.
pub(crate) type CommandPath = Vec<String>;

/// A string literal that names an option.
pub(crate) struct Message<'a> {
    pub(crate) path: &'a str,
    pub(crate) text: &'a str,
    /// The commands and groups that reach it, each with one chain of calls.
    pub(crate) commands: Vec<(CommandPath, String)>,
}

/// The references and messages of an item, each with the match arms around it.
#[derive(Default)]
struct Body<'a> {
    references: Vec<(usize, Vec<Arm<'a>>)>,
    messages: Vec<(&'a str, Vec<Arm<'a>>)>,
}

/// An item that runs for a command.
struct Visit {
    item: usize,
    command: CommandPath,
    /// An index into the list of visits.
    caller: Option<usize>,
}

pub(crate) fn find_messages<'a>(root: &Command, items: &Items<'a>) -> Vec<Message<'a>> {
    let bodies: Vec<_> = items.all.iter().map(|item| Scanner::scan(items, item)).collect();
    let visits = walk(root, items, &bodies);
    let mut messages = Vec::new();
    for (index, body) in bodies.iter().enumerate() {
        for (text, arms) in &body.messages {
            let mut commands = Vec::new();
            for visit in visits.iter().filter(|visit| visit.item == index) {
                let callers = std::iter::successors(Some(visit), |visit| Some(&visits[visit.caller?]));
                let chain: Vec<_> = callers.map(|visit| items.all[visit.item].name).collect();
                let narrowed = narrow(root, items, &visit.command, arms);
                commands.extend(narrowed.into_iter().map(|command| (command, chain.join(" < "))));
            }
            messages.push(Message {
                path: items.modules[items.all[index].module].source.path,
                text,
                commands,
            });
        }
    }
    messages
}

fn walk(root: &Command, items: &Items<'_>, bodies: &[Body<'_>]) -> Vec<Visit> {
    let is_main = |item: &Item<'_>| {
        item.name == "main" && items.modules[item.module].source.has_main_of(root.get_name())
    };
    let main = items.all.iter().position(is_main).unwrap();
    let is_relevant = leads_to_message(bodies);
    let mut visits = vec![Visit { item: main, command: Vec::new(), caller: None }];
    let mut visited: HashMap<usize, Vec<CommandPath>> = HashMap::new();
    let mut pending = VecDeque::from([0]);
    while let Some(caller) = pending.pop_front() {
        let references = bodies[visits[caller].item].references.iter();
        for (item, arms) in references.filter(|(item, _)| is_relevant[*item]) {
            for command in narrow(root, items, &visits[caller].command, arms) {
                let earlier = visited.entry(*item).or_default();
                if !earlier.contains(&command) {
                    earlier.push(command.clone());
                    pending.push_back(visits.len());
                    visits.push(Visit { item: *item, command, caller: Some(caller) });
                }
            }
        }
    }
    visits
}

/// Marks the items from which a message can be reached, so that the walk skips the others.
fn leads_to_message(bodies: &[Body<'_>]) -> Vec<bool> {
    let mut marks: Vec<_> = bodies.iter().map(|body| !body.messages.is_empty()).collect();
    let mut is_changed = true;
    while is_changed {
        is_changed = false;
        for (index, body) in bodies.iter().enumerate() {
            if !marks[index] && body.references.iter().any(|(item, _)| marks[*item]) {
                marks[index] = true;
                is_changed = true;
            }
        }
    }
    marks
}

/// Returns the commands under `command` that enter all of `arms`.
fn narrow(root: &Command, items: &Items<'_>, command: &CommandPath, arms: &[Arm<'_>]) -> Vec<CommandPath> {
    let mut commands = vec![command.clone()];
    for arm in arms {
        let mut entering = Vec::new();
        for command in &commands {
            for alternative in arm {
                let mut variants = alternative.iter().map(|name| &items.variants[name]);
                entering
                    .extend(variants.try_fold(command.clone(), |path, variants| enter(root, path, variants)));
            }
        }
        entering.sort();
        entering.dedup();
        commands = entering;
    }
    commands
}

fn enter(root: &Command, mut path: CommandPath, variants: &[Variant<'_>]) -> Option<CommandPath> {
    let command = subcommand_at(root, &path);
    if let Some(child) = variants.iter().find_map(|variant| command.find_subcommand(&variant.subcommand)) {
        path.push(child.get_name().to_owned());
        return Some(path);
    }
    // An earlier match has chosen this subcommand, or a later one will choose among the flattened ones.
    variants.iter().any(|variant| variant.is_flattened || path.contains(&variant.subcommand)).then_some(path)
}

pub(crate) fn subcommand_at<'c>(root: &'c Command, path: &[String]) -> &'c Command {
    path.iter().fold(root, |command, name| command.find_subcommand(name).unwrap())
}

struct Scanner<'s, 'a> {
    items: &'s Items<'a>,
    item: &'s Item<'a>,
    arms: Vec<Arm<'a>>,
    body: Body<'a>,
}

impl<'s, 'a> Scanner<'s, 'a> {
    fn scan(items: &'s Items<'a>, item: &'s Item<'a>) -> Body<'a> {
        let mut scanner = Self { items, item, arms: Vec::new(), body: Body::default() };
        for part in item.parts {
            scanner.scan_tokens(part, false);
        }
        scanner.body
    }

    /// `is_call` is true in the arguments of a function that is neither a method nor a macro.
    fn scan_tokens(&mut self, tokens: &'a [Token<'a>], is_call: bool) {
        let innermost = self.arms.last().into_iter().flatten().filter_map(|alternative| alternative.last());
        let variants = innermost.flat_map(|name| &self.items.variants[name]);
        let payloads: Vec<_> = variants.filter_map(|variant| variant.payload).collect();
        for (index, token) in tokens.iter().enumerate() {
            match token {
                Token::Group('{', inner) if inner.iter().any(|token| token.is("=>")) => self.scan_arms(inner),
                Token::Group(bracket, inner) => {
                    let is_method = index > 1 && tokens[index - 2].is(".");
                    let follows_name = index > 0 && tokens[index - 1].identifier().is_some();
                    self.scan_tokens(inner, *bracket == '(' && follows_name && !is_method);
                }
                Token::Text(text, _) => self.scan_text(text, is_call),
                Token::Atom(_) => self.refer_to(self.items.resolve(self.item, tokens, index, &payloads)),
            }
        }
    }

    fn scan_arms(&mut self, mut tokens: &'a [Token<'a>]) {
        while let Some(arrow) = tokens.iter().position(|token| token.is("=>")) {
            let is_block = tokens.get(arrow + 1).is_some_and(|token| token.group('{').is_some());
            let comma = tokens[arrow..].iter().position(|token| token.is(","));
            let end = if is_block { arrow + 2 } else { comma.map_or(tokens.len(), |length| arrow + length) };
            let mut arm: Arm<'a> = tokens[..arrow]
                .split(|token| token.is("|"))
                .map(|pattern| self.variants_in(pattern))
                .collect();
            arm.dedup();
            let narrows = arm.iter().all(|alternative| !alternative.is_empty());
            let depth = self.arms.len();
            self.arms.extend(narrows.then_some(arm));
            self.scan_tokens(&tokens[..end], false);
            self.arms.truncate(depth);
            tokens = &tokens[end..];
        }
        self.scan_tokens(tokens, false);
    }

    fn variants_in(&self, pattern: &[Token<'a>]) -> Vec<VariantName<'a>> {
        let mut names = Vec::new();
        for words in leaves(pattern).windows(3) {
            if let [Token::Atom(owner), Token::Atom("::"), Token::Atom(variant)] = words {
                let owner = if *owner == "Self" { self.item.owner.unwrap_or_default() } else { owner };
                names.push((owner, *variant));
            }
        }
        names.retain(|name| self.items.variants.contains_key(name));
        names
    }

    fn scan_text(&mut self, text: &'a str, is_call: bool) {
        // A function may put an option that it is given into a message. Elsewhere, it is part of a command line.
        let is_message = is_prose(text) || (is_call && text.starts_with("--"));
        if is_message && !lone_options(text).is_empty() {
            self.body.messages.push((text, self.arms.clone()));
        }
        for placeholder in text.split('{').skip(1).filter(|rest| rest.starts_with(char::is_uppercase)) {
            let constant = placeholder.split(['}', ':']).next().unwrap();
            self.refer_to(self.items.free_items(self.item.module, None, constant));
        }
    }

    fn refer_to(&mut self, items: Vec<usize>) {
        self.body.references.extend(items.into_iter().map(|item| (item, self.arms.clone())));
    }
}

/// Whether the text has a word that is not an option or a placeholder.
pub(crate) fn is_prose(text: &str) -> bool {
    text.split(' ').any(|word| word.starts_with(char::is_alphabetic))
}
