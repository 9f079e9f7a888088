//! Cuts presentation form into entries and words: what stands on one line, or on several inside parentheses
//! (RFC 1035 §5.1).
//!
//! It works on octets, since a zone file has no encoding: what is not ASCII can be in comments and in strings.

/// A word, its quotes taken off, its escapes still in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Token<'a> {
    pub(super) text: &'a [u8],
    pub(super) quoted: bool,
}

impl<'a> Token<'a> {
    /// A word without quotes.
    pub(super) const fn bare(text: &'a [u8]) -> Token<'a> {
        Token { text, quoted: false }
    }

    /// Whether this is `text` without quotes, whatever the case.
    pub(super) fn is(self, text: &str) -> bool {
        !self.quoted && self.text.eq_ignore_ascii_case(text.as_bytes())
    }

    /// As people are told of it.
    pub(super) fn shown(self) -> String {
        String::from_utf8_lossy(self.text).chars().take(64).collect()
    }
}

/// Where an entry begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Start {
    /// Counts from 1.
    pub(super) line: usize,
    /// Whether space comes first, so that the owner is the last one.
    pub(super) indented: bool,
}

/// What is wrong, and on which line.
pub(super) type LexError = (usize, &'static str);

/// Reads a text entry by entry.
#[derive(Debug)]
pub(super) struct Entries<'a> {
    text: &'a [u8],
    at: usize,
    line: usize,
}

impl<'a> Entries<'a> {
    pub(super) fn new(text: &'a [u8]) -> Entries<'a> {
        Entries { text, at: 0, line: 1 }
    }

    /// Puts the words of the next entry into `words`; `None` at the end.
    pub(super) fn next(&mut self, words: &mut Vec<Token<'a>>) -> Result<Option<Start>, LexError> {
        words.clear();
        while let Some(first) = self.text.get(self.at) {
            let start = Start { line: self.line, indented: matches!(first, b' ' | b'\t') };
            self.entry(words).map_err(|reason| (self.line, reason))?;
            if !words.is_empty() {
                return Ok(Some(start));
            }
        }
        Ok(None)
    }

    fn entry(&mut self, words: &mut Vec<Token<'a>>) -> Result<(), &'static str> {
        let mut open = 0_usize;
        while let Some(&octet) = self.text.get(self.at) {
            match octet {
                b'\n' => {
                    self.at += 1;
                    self.line += 1;
                    if open == 0 {
                        return Ok(());
                    }
                }
                b' ' | b'\t' | b'\r' => self.at += 1,
                b';' => self.skip_comment(),
                b'(' => {
                    open += 1;
                    self.at += 1;
                }
                b')' => {
                    open = open.checked_sub(1).ok_or("unmatched closing parenthesis")?;
                    self.at += 1;
                }
                b'"' => words.push(self.quoted()?),
                _ => words.push(self.bare()?),
            }
        }
        if open > 0 { Err("a parenthesis is not closed") } else { Ok(()) }
    }

    fn skip_comment(&mut self) {
        let rest = self.text.get(self.at..).unwrap_or_default();
        self.at += rest.iter().position(|&octet| octet == b'\n').unwrap_or(rest.len());
    }

    /// Words in quotes may touch.
    fn quoted(&mut self) -> Result<Token<'a>, &'static str> {
        let from = self.at + 1;
        self.at = quote_end(self.text, from)?;
        let text = self.text.get(from..self.at).unwrap_or_default();
        self.at += 1;
        match self.text.get(self.at) {
            None | Some(b' ' | b'\t' | b'\r' | b'\n' | b'"' | b';' | b'(' | b')') => {
                Ok(Token { text, quoted: true })
            }
            Some(_) => Err("a space has to follow a closing quote"),
        }
    }

    fn bare(&mut self) -> Result<Token<'a>, &'static str> {
        let from = self.at;
        while let Some(&octet) = self.text.get(self.at) {
            match octet {
                b' ' | b'\t' | b'\r' | b'\n' | b';' | b'(' | b')' => break,
                b'\\' => self.at += escape_length(self.text, self.at)?,
                // The value of a service parameter: alpn="h2,h3".
                b'"' if self.at > from && self.text[self.at - 1] == b'=' => {
                    self.at = quote_end(self.text, self.at + 1)? + 1;
                }
                0..0x20 | 0x7f => return Err("a control character, which has to be written as \\DDD"),
                0xc2 if self.text.get(self.at + 1) == Some(&0xa0) => {
                    return Err("a no-break space; expected spaces and tabs");
                }
                _ => self.at += 1,
            }
        }
        Ok(Token::bare(self.text.get(from..self.at).unwrap_or_default()))
    }
}

/// Where the quote ends that was opened right before `at`.
fn quote_end(text: &[u8], mut at: usize) -> Result<usize, &'static str> {
    loop {
        match text.get(at) {
            None | Some(b'\n') => return Err("a quote is not closed"),
            Some(b'"') => return Ok(at),
            Some(b'\\') => at += escape_length(text, at)?,
            Some(_) => at += 1,
        }
    }
}

/// A backslash and what follows it, so that no quote and no space there means anything.
fn escape_length(text: &[u8], at: usize) -> Result<usize, &'static str> {
    match text.get(at + 1) {
        None | Some(b'\r' | b'\n') => Err("a backslash ends the line"),
        Some(_) => Ok(2),
    }
}

/// The words of the text of one record's data, which is one line without comments and parentheses: `;`, `(` and `)`
/// have a meaning in files only, and whoever writes them here means the character.
pub(super) fn words(text: &[u8]) -> Result<Vec<Token<'_>>, &'static str> {
    let mut entries = Entries::new(text);
    let mut words = Vec::new();
    let mut at = 0;
    while let Some(&octet) = text.get(at) {
        match octet {
            b' ' | b'\t' => at += 1,
            b';' | b'(' | b')' => return Err("';', '(' and ')' have to be inside quotes"),
            0..0x20 | 0x7f => return Err("control characters have to be written as \\DDD"),
            _ => {
                entries.at = at;
                words.push(if octet == b'"' { entries.quoted()? } else { entries.bare()? });
                at = entries.at;
            }
        }
    }
    Ok(words)
}
