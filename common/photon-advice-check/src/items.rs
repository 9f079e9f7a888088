//! Lists the items of a program's source, and resolves the names in them.
//!
//! There is no type inference. A method call means each method of that name whose type the file mentions,
//! unless the receiver or the match arm tells the type.

use std::collections::{HashMap, HashSet};

use crate::{
    lexer::{Token, elements, leaves},
    source::Source,
};

const KEYWORDS: [&str; 10] =
    ["fn", "use", "struct", "enum", "impl", "mod", "static", "trait", "type", "macro_rules"];
/// The longest chain of imports. Modules of the same name could otherwise form a cycle.
const IMPORTS_MAX: u8 = 8;

/// A function, constant, type, or variant of an enum.
pub(crate) struct Item<'a> {
    /// An index into [`Items::modules`].
    pub(crate) module: usize,
    /// The type of the `impl` or the enum.
    pub(crate) owner: Option<&'a str>,
    pub(crate) name: &'a str,
    /// The attributes before the name, and the rest after it.
    pub(crate) parts: [&'a [Token<'a>]; 2],
    is_public: bool,
}

impl<'a> Item<'a> {
    fn parameters(&self) -> impl Iterator<Item = &'a [Token<'a>]> {
        elements(self.parts[1].iter().find_map(|token| token.group('(')).unwrap_or_default())
    }

    fn takes_self(&self) -> bool {
        self.parameters().next().is_some_and(|first| first.iter().any(|token| token.is("self")))
    }

    fn has_parameter(&self, name: &str, type_name: &str) -> bool {
        self.parameters()
            .any(|words| [name, type_name].iter().all(|word| words.iter().any(|token| token.is(word))))
    }
}

pub(crate) struct Module<'a> {
    pub(crate) source: &'a Source<'a>,
    /// The crate's name, and the names of the modules down to this one.
    path: Vec<String>,
    /// Each imported name, with the module that it comes from and its name there.
    imports: HashMap<&'a str, (&'a str, &'a str)>,
    /// The names that it qualifies with a module, such as `data::Put`.
    qualified: HashSet<(&'a str, &'a str)>,
}

/// A variant of an enum that derives `clap::Subcommand`.
pub(crate) struct Variant<'a> {
    pub(crate) subcommand: String,
    pub(crate) is_flattened: bool,
    /// The last word of a tuple variant's type.
    pub(crate) payload: Option<&'a str>,
}

#[derive(Default)]
pub(crate) struct Items<'a> {
    pub(crate) modules: Vec<Module<'a>>,
    pub(crate) all: Vec<Item<'a>>,
    by_name: HashMap<&'a str, Vec<usize>>,
    /// The methods of traits, by type. Code calls them without naming them.
    trait_methods: HashMap<&'a str, Vec<usize>>,
    /// By the names of the enum and the variant, which several modules may share.
    pub(crate) variants: HashMap<(&'a str, &'a str), Vec<Variant<'a>>>,
}

impl<'a> Items<'a> {
    pub(crate) fn new(sources: impl Iterator<Item = &'a Source<'a>>) -> Self {
        let mut items = Self::default();
        for source in sources {
            let parts = source.path.trim_end_matches(".rs").split('/').skip(1);
            let path = parts.filter(|part| !["src", "lib"].contains(part)).map(|part| part.replace('-', "_"));
            let mut qualified = HashSet::new();
            for words in leaves(&source.tokens).windows(3) {
                if let [Token::Atom(module), Token::Atom("::"), Token::Atom(name)] = words
                    && module.starts_with(char::is_lowercase)
                {
                    qualified.insert((*module, *name));
                }
            }
            items.modules.push(Module { source, path: path.collect(), imports: HashMap::new(), qualified });
            items.add_block(&source.tokens, None, false);
        }
        items
    }

    fn add_block(&mut self, mut tokens: &'a [Token<'a>], owner: Option<&'a str>, is_trait: bool) {
        while let Some(first_end) =
            tokens.iter().position(|token| token.is(";") || token.group('{').is_some())
        {
            let header = &tokens[..first_end];
            let keyword = header.iter().position(|token| KEYWORDS.iter().any(|keyword| token.is(keyword)));
            let keyword = keyword.or_else(|| header.iter().position(|token| token.is("const")));
            let has_semicolon = keyword
                .is_some_and(|index| ["use", "const", "static"].iter().any(|word| header[index].is(word)));
            let end = if has_semicolon { tokens.iter().position(|token| token.is(";")) } else { None };
            let (declaration, rest) = tokens.split_at(end.unwrap_or(first_end) + 1);
            tokens = rest;
            let Some(keyword) = keyword else { continue };
            let before = &declaration[..keyword];
            let after = &declaration[keyword + 1..];
            let body = after.last().and_then(|token| token.group('{')).unwrap_or_default();
            match declaration[keyword].identifier().unwrap() {
                "use" => self.add_imports(&after[..after.len() - 1], ""),
                "mod" => self.add_block(body, None, false),
                "impl" => {
                    self.add_block(body, implemented_type(after), after.iter().any(|token| token.is("for")))
                }
                "trait" => self.add_block(body, after[0].identifier(), true),
                kind => {
                    let Some(name) = after.iter().find_map(Token::identifier) else { continue };
                    if kind == "enum" {
                        self.add_variants(name, has_word(before, "Subcommand"), body);
                    }
                    if let Some(owner) = owner.filter(|_| is_trait) {
                        self.trait_methods.entry(owner).or_default().push(self.all.len());
                    }
                    let parts = if kind == "enum" { [before, &[]] } else { [before, &after[1..]] };
                    self.add(owner, name, parts, is_trait || before.iter().any(|token| token.is("pub")));
                }
            }
        }
    }

    fn add(&mut self, owner: Option<&'a str>, name: &'a str, parts: [&'a [Token<'a>]; 2], is_public: bool) {
        self.by_name.entry(name).or_default().push(self.all.len());
        self.all.push(Item { module: self.modules.len() - 1, owner, name, parts, is_public });
    }

    fn add_variants(&mut self, owner: &'a str, is_subcommand: bool, body: &'a [Token<'a>]) {
        for variant in elements(body) {
            let Some(index) = variant.iter().position(|token| token.identifier().is_some()) else { continue };
            let name = variant[index].identifier().unwrap();
            let attributes = &variant[..index];
            let fields = &variant[index + 1..];
            if !is_subcommand {
                self.add(Some(owner), name, [attributes, fields], true);
                continue;
            }
            let words = leaves(attributes);
            let renamed =
                words.windows(3).find(|words| words[0].is("name")).and_then(|words| words[2].text());
            let tuple = fields.first().and_then(|fields| fields.group('(')).unwrap_or_default();
            self.variants.entry((owner, name)).or_default().push(Variant {
                subcommand: renamed.map_or_else(|| snake_case(name).replace('_', "-"), str::to_owned),
                is_flattened: has_word(attributes, "flatten"),
                payload: tuple.iter().rev().find_map(Token::identifier),
            });
        }
    }

    fn add_imports(&mut self, tree: &'a [Token<'a>], parent: &'a str) {
        for branch in elements(tree) {
            let mut path = vec![parent];
            path.extend(branch.iter().filter_map(Token::identifier));
            if let Some(inner) = branch.last().and_then(|token| token.group('{')) {
                self.add_imports(inner, path[path.len() - 1]);
                continue;
            }
            let imports = &mut self.modules.last_mut().unwrap().imports;
            match path[..] {
                [.., module, name, "as", alias] => imports.insert(alias, (module, name)),
                [.., module, name] => imports.insert(name, (module, name)),
                _ => None,
            };
        }
    }

    /// Returns the items that the identifier at `tokens[index]` in `caller` may mean. `payloads` are the types
    /// that the enclosing match arms bind.
    pub(crate) fn resolve(
        &self,
        caller: &Item<'a>,
        tokens: &[Token<'a>],
        index: usize,
        payloads: &[&str],
    ) -> Vec<usize> {
        let Some(name) = tokens[index].identifier() else { return Vec::new() };
        let module = caller.module;
        let next = tokens.get(index + 1);
        let is_followed_by = |atom| next.is_some_and(|token| token.is(atom));
        let is_type = |word: &str| word.starts_with(char::is_uppercase);
        let qualifier = match tokens[..index] {
            [.., ref receiver, Token::Atom(".")] if !receiver.is(".") => {
                let is_call = is_followed_by("::") || next.is_some_and(|token| token.group('(').is_some());
                return if is_call { self.methods(caller, receiver, name, payloads) } else { Vec::new() };
            }
            [.., Token::Atom(owner), Token::Atom("::")] if is_type(owner) => {
                let owner = if owner == "Self" { caller.owner } else { Some(owner) };
                return self.members(module, name, |item| item.owner == owner);
            }
            [.., Token::Atom(qualifier), Token::Atom("::")] => Some(qualifier),
            _ => None,
        };
        let is_called = next.is_some_and(|token| token.group('(').is_some() || token.is("!"))
            || (is_followed_by("::") && tokens.get(index + 2).is_some_and(|token| token.is("<")));
        // A function is passed as the last argument, or as the value of an attribute's key.
        let is_passed = next.is_none()
            || (is_followed_by(",") && (qualifier.is_some() || index > 0 && tokens[index - 1].is("=")));
        if is_followed_by(":") || !(is_type(name) || is_called || is_passed) {
            return Vec::new();
        }
        let mut targets = self.free_items(module, qualifier, name);
        let methods = self.trait_methods.get(name).into_iter().flatten().copied();
        targets.extend(methods.filter(|method| self.is_same_type(module, &self.all[*method])));
        targets
    }

    fn methods(&self, caller: &Item<'a>, receiver: &Token<'_>, name: &str, payloads: &[&str]) -> Vec<usize> {
        let module = caller.module;
        let mut methods = self.named(name);
        methods
            .retain(|method| self.all[*method].takes_self() && self.is_visible(module, &self.all[*method]));
        // The standard library has most names of one word too.
        if methods.len() == 1 && name.contains('_') {
            return methods;
        }
        methods.retain(|method| self.is_same_type(module, &self.all[*method]));
        let of_types = |is_meant: &dyn Fn(&str) -> bool| -> Vec<usize> {
            methods.iter().copied().filter(|method| self.all[*method].owner.is_some_and(is_meant)).collect()
        };
        let variable = receiver.identifier().unwrap_or_default();
        let exact = [
            of_types(&|owner| variable == "self" && caller.owner == Some(owner)),
            of_types(&|owner| caller.has_parameter(variable, owner)),
            of_types(&|owner| variable == snake_case(owner)),
            of_types(&|owner| payloads.contains(&owner)),
        ];
        match exact.into_iter().find(|methods| !methods.is_empty()) {
            Some(methods) => self.closest(module, methods),
            None => {
                methods.into_iter().filter(|method| self.mentions_owner(module, &self.all[*method])).collect()
            }
        }
    }

    fn mentions_owner(&self, module: usize, member: &Item<'a>) -> bool {
        let Module { imports, qualified, .. } = &self.modules[module];
        let Some(owner) = member.owner else { return false };
        let path = &self.modules[member.module].path;
        let is_qualified =
            qualified.iter().any(|(outer, name)| *name == owner && path.iter().any(|part| part == outer));
        is_qualified || imports.contains_key(owner) || !self.free_items(module, None, owner).is_empty()
    }

    fn members(&self, module: usize, name: &str, is_meant: impl Fn(&Item<'a>) -> bool) -> Vec<usize> {
        let mut members = self.named(name);
        members
            .retain(|member| is_meant(&self.all[*member]) && self.is_same_type(module, &self.all[*member]));
        self.closest(module, members)
    }

    /// Resolves `name` or `qualifier::name` outside any type.
    pub(crate) fn free_items(&self, module: usize, qualifier: Option<&str>, name: &str) -> Vec<usize> {
        self.follow_imports(module, qualifier, name, IMPORTS_MAX)
    }

    fn follow_imports(&self, module: usize, qualifier: Option<&str>, name: &str, limit: u8) -> Vec<usize> {
        let Some(limit) = limit.checked_sub(1) else { return Vec::new() };
        let mut items = self.named(name);
        items.retain(|item| self.all[*item].owner.is_none() && self.is_visible(module, &self.all[*item]));
        let (own, mut others): (Vec<_>, Vec<_>) =
            items.iter().partition(|item| self.all[**item].module == module);
        let Some(qualifier) = qualifier else {
            return match self.modules[module].imports.get(name) {
                Some((qualifier, name)) if own.is_empty() => {
                    self.follow_imports(module, Some(qualifier), name, limit)
                }
                _ => own,
            };
        };
        let path = |item: &usize| &self.modules[self.all[*item].module].path;
        let is_relative = ["crate", "self", "super"].contains(&qualifier);
        let is_named = |other: &[String]| match is_relative {
            true => self.modules[module].path.starts_with(other),
            false => other.last().is_some_and(|last| last == qualifier),
        };
        let reexports = |other: &usize| {
            let Module { path, imports, .. } = &self.modules[*other];
            let is_forwarded = |(from, _): &(&str, &str)| is_relative || *from != qualifier;
            *other != module && is_named(path) && imports.get(name).is_some_and(is_forwarded)
        };
        if others.iter().any(|item| is_named(path(item))) {
            others.retain(|item| is_named(path(item)));
        } else if let Some(other) = (0..self.modules.len()).find(reexports) {
            return self.follow_imports(other, None, name, limit);
        } else {
            others.retain(|item| path(item).iter().any(|part| part == qualifier));
        }
        self.closest(module, others)
    }

    fn named(&self, name: &str) -> Vec<usize> {
        self.by_name.get(name).cloned().unwrap_or_default()
    }

    fn is_visible(&self, module: usize, item: &Item<'_>) -> bool {
        item.is_public || self.modules[module].path.starts_with(&self.modules[item.module].path)
    }

    /// False if the name of the member's type means another type in `module`.
    fn is_same_type(&self, module: usize, member: &Item<'_>) -> bool {
        let Some(owner) = member.owner.filter(|_| member.module != module) else { return true };
        let here = self.free_items(module, None, owner);
        let there = self.free_items(member.module, None, owner);
        let is_imported_from_outside = here.is_empty() && self.modules[module].imports.contains_key(owner);
        there.is_empty() || here == there || (here.is_empty() && !is_imported_from_outside)
    }

    /// Returns the items whose modules share the longest path with `module`, and of those the outermost.
    fn closest(&self, module: usize, mut items: Vec<usize>) -> Vec<usize> {
        let rank = |item: &usize| {
            let path = &self.modules[self.all[*item].module].path;
            let shared = path.iter().zip(&self.modules[module].path).take_while(|(a, b)| a == b).count();
            (shared, usize::MAX - path.len())
        };
        let best = items.iter().map(rank).max();
        items.retain(|item| Some(rank(item)) == best);
        items
    }
}

fn has_word(tokens: &[Token<'_>], word: &str) -> bool {
    leaves(tokens).iter().any(|token| token.is(word))
}

/// Returns `Session` for the tokens `<S> Drop for Session<S> where …`.
fn implemented_type<'a>(header: &[Token<'a>]) -> Option<&'a str> {
    let mut depth = 0;
    let mut name = None;
    for token in header.iter().take_while(|token| !token.is("where")) {
        depth += i32::from(token.is("<")) - i32::from(token.is(">"));
        name = token.identifier().filter(|_| depth == 0).or(name);
    }
    name
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for character in name.chars() {
        if character.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(character.to_ascii_lowercase());
    }
    snake
}
