//! Splits Rust source into token trees, without comments and without the items of `#[cfg(test)]`.

#[derive(Debug)]
pub(crate) enum Token<'a> {
    /// A word, `::`, `=>` or one other character.
    Atom(&'a str),
    /// A string literal's value, and its offset in the source.
    Text(String, usize),
    /// The opening bracket, and the tokens up to the closing one.
    Group(char, Vec<Token<'a>>),
}

impl<'a> Token<'a> {
    pub(crate) fn is(&self, atom: &str) -> bool {
        matches!(self, Self::Atom(own) if *own == atom)
    }

    pub(crate) fn identifier(&self) -> Option<&'a str> {
        match self {
            Self::Atom(atom) if atom.starts_with(|c: char| c.is_alphabetic() || c == '_') => Some(atom),
            _ => None,
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text, _) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn group(&self, bracket: char) -> Option<&[Self]> {
        match self {
            Self::Group(own, tokens) if *own == bracket => Some(tokens),
            _ => None,
        }
    }
}

/// Returns the atoms and literals at all depths, in order.
pub(crate) fn leaves<'t, 'a>(tokens: &'t [Token<'a>]) -> Vec<&'t Token<'a>> {
    let mut leaves = Vec::new();
    let mut stack = vec![tokens.iter()];
    while let Some(tokens) = stack.last_mut() {
        match tokens.next() {
            Some(Token::Group(_, inner)) => stack.push(inner.iter()),
            Some(leaf) => leaves.push(leaf),
            None => drop(stack.pop()),
        }
    }
    leaves
}

/// Splits a list at its commas.
pub(crate) fn elements<'t, 'a>(tokens: &'t [Token<'a>]) -> impl Iterator<Item = &'t [Token<'a>]> {
    tokens.split(|token| token.is(",")).filter(|element| !element.is_empty())
}

/// Reads tokens up to the end of `source`, or to the first bracket that closes nothing.
pub(crate) fn tokenize(source: &str) -> Vec<Token<'_>> {
    Lexer { source, offset: 0 }.group()
}

struct Lexer<'a> {
    source: &'a str,
    offset: usize,
}

impl<'a> Lexer<'a> {
    fn group(&mut self) -> Vec<Token<'a>> {
        let mut tokens = Vec::new();
        loop {
            let start = self.offset;
            match &self.source.as_bytes()[start..] {
                [] => break,
                [b')' | b']' | b'}', ..] => {
                    self.offset += 1;
                    break;
                }
                [b' ' | b'\n' | b'\t' | b'\r', ..] => self.offset += 1,
                [bracket @ (b'(' | b'[' | b'{'), ..] => {
                    self.offset += 1;
                    tokens.push(Token::Group(char::from(*bracket), self.group()));
                }
                [b'/', b'/', ..] => drop(self.take_until("\n")),
                [b'/', b'*', ..] => drop(self.take_until("*/")),
                [b'"', ..] => tokens.push(Token::Text(self.string(), start)),
                [b'\'', ..] => self.skip_character(),
                _ => {
                    let atom = self.atom();
                    let raw = if matches!(atom, "r" | "br") { self.raw_string() } else { None };
                    tokens.push(raw.map_or(Token::Atom(atom), |text| Token::Text(text.to_owned(), start)));
                }
            }
        }
        without_tests(tokens)
    }

    /// Returns the source before `end`, and continues behind it.
    fn take_until(&mut self, end: &str) -> &'a str {
        let rest = &self.source[self.offset..];
        let length = rest.find(end).unwrap_or(rest.len());
        self.offset = self.source.len().min(self.offset + length + end.len());
        &rest[..length]
    }

    fn atom(&mut self) -> &'a str {
        let start = self.offset;
        let bytes = self.source.as_bytes();
        while self.offset < bytes.len()
            && matches!(bytes[self.offset], b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | 0x80..)
        {
            self.offset += 1;
        }
        if self.offset == start {
            self.offset += if matches!(bytes[start..], [b':', b':', ..] | [b'=', b'>', ..]) { 2 } else { 1 };
        }
        &self.source[start..self.offset]
    }

    /// Skips a character literal, or the apostrophe of a lifetime.
    fn skip_character(&mut self) {
        self.offset += 1;
        let mut characters = self.source[self.offset..].chars();
        match (characters.next(), characters.next()) {
            (Some('\\'), Some(escaped)) => {
                self.offset += 1 + escaped.len_utf8();
                self.take_until("'");
            }
            (Some(character), Some('\'')) => self.offset += character.len_utf8() + 1,
            _ => {}
        }
    }

    fn raw_string(&mut self) -> Option<&'a str> {
        let rest = &self.source[self.offset..];
        let hashes = rest.len() - rest.trim_start_matches('#').len();
        rest[hashes..].starts_with('"').then(|| {
            self.offset += hashes + 1;
            self.take_until(&format!("\"{}", &rest[..hashes]))
        })
    }

    fn string(&mut self) -> String {
        let mut value = String::new();
        let mut characters = self.source[self.offset + 1..].chars();
        while let Some(character) = characters.next() {
            match character {
                '"' => break,
                '\\' => match characters.next() {
                    Some('\n') => characters = characters.as_str().trim_start().chars(),
                    Some('n') => value.push('\n'),
                    Some('t' | 'r') => value.push(' '),
                    escaped => value.extend(escaped),
                },
                _ => value.push(character),
            }
        }
        self.offset = self.source.len() - characters.as_str().len();
        value
    }
}

fn without_tests(tokens: Vec<Token<'_>>) -> Vec<Token<'_>> {
    let mut product = Vec::with_capacity(tokens.len());
    let mut is_test = false;
    let mut is_function = false;
    for token in tokens {
        if is_test {
            // A signature may have commas between angle brackets.
            is_function |= token.is("fn") || token.is("impl");
            is_test = !(token.is(";") || token.group('{').is_some() || (token.is(",") && !is_function));
        } else if let Token::Group('[', attribute) = &token
            && let [Token::Atom("cfg"), Token::Group(_, condition)] = &attribute[..]
            && let [Token::Atom("test")] = &condition[..]
        {
            is_test = true;
            is_function = false;
            product.pop();
        } else {
            product.push(token);
        }
    }
    product
}
