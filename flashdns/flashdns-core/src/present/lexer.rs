//! Splits presentation format into entries and tokens. An entry is one line, or several lines within
//! parentheses (RFC 1035 §5.1).
//!
//! The lexer works on octets, because zone files have no defined encoding and may have non-ASCII bytes in
//! comments and strings.

/// A token with its quotes removed and its escapes not yet decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Token<'a> {
    pub(super) text: &'a [u8],
    pub(super) quoted: bool,
}

impl<'a> Token<'a> {
    /// Creates an unquoted token.
    pub(super) const fn bare(text: &'a [u8]) -> Token<'a> {
        Token { text, quoted: false }
    }

    /// Whether the token is unquoted and equals `text`, ignoring case.
    pub(super) fn is_keyword(self, text: &str) -> bool {
        !self.quoted && self.text.eq_ignore_ascii_case(text.as_bytes())
    }

    /// The token's text, truncated for error messages.
    pub(super) fn excerpt(self) -> String {
        String::from_utf8_lossy(self.text).chars().take(64).collect()
    }
}

/// The position at which an entry starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EntryStart {
    /// The line number, starting at 1.
    pub(super) line: usize,
    /// Whether the entry starts with whitespace, and so inherits the previous owner.
    pub(super) indented: bool,
}

/// A line number and an error message.
pub(super) type LexError = (usize, &'static str);

/// Reads a text entry by entry.
#[derive(Debug)]
pub(super) struct Lexer<'a> {
    text: &'a [u8],
    offset: usize,
    line: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a [u8]) -> Lexer<'a> {
        Lexer { text, offset: 0, line: 1 }
    }

    /// Reads the next entry into `tokens`. Returns `None` at the end of the input.
    pub(super) fn next(&mut self, tokens: &mut Vec<Token<'a>>) -> Result<Option<EntryStart>, LexError> {
        tokens.clear();
        while let Some(first) = self.text.get(self.offset) {
            let start = EntryStart { line: self.line, indented: matches!(first, b' ' | b'\t') };
            self.read_entry(tokens).map_err(|reason| (self.line, reason))?;
            if !tokens.is_empty() {
                return Ok(Some(start));
            }
        }
        Ok(None)
    }

    fn read_entry(&mut self, tokens: &mut Vec<Token<'a>>) -> Result<(), &'static str> {
        let mut open_parens = 0_usize;
        while let Some(&octet) = self.text.get(self.offset) {
            match octet {
                b'\n' => {
                    self.offset += 1;
                    self.line += 1;
                    if open_parens == 0 {
                        return Ok(());
                    }
                }
                b' ' | b'\t' | b'\r' => self.offset += 1,
                b';' => self.skip_comment(),
                b'(' => {
                    open_parens += 1;
                    self.offset += 1;
                }
                b')' => {
                    open_parens = open_parens.checked_sub(1).ok_or("unmatched closing parenthesis")?;
                    self.offset += 1;
                }
                b'"' => tokens.push(self.read_quoted()?),
                _ => tokens.push(self.read_unquoted()?),
            }
        }
        if open_parens > 0 { Err("a parenthesis is not closed") } else { Ok(()) }
    }

    fn skip_comment(&mut self) {
        let rest = self.text.get(self.offset..).unwrap_or_default();
        self.offset += rest.iter().position(|&octet| octet == b'\n').unwrap_or(rest.len());
    }

    /// Reads a quoted token. Another quoted token may follow without a space.
    fn read_quoted(&mut self) -> Result<Token<'a>, &'static str> {
        let start = self.offset + 1;
        self.offset = quote_end(self.text, start)?;
        let text = self.text.get(start..self.offset).unwrap_or_default();
        self.offset += 1;
        match self.text.get(self.offset) {
            None | Some(b' ' | b'\t' | b'\r' | b'\n' | b'"' | b';' | b'(' | b')') => {
                Ok(Token { text, quoted: true })
            }
            Some(_) => Err("a space has to follow a closing quote"),
        }
    }

    fn read_unquoted(&mut self) -> Result<Token<'a>, &'static str> {
        let start = self.offset;
        while let Some(&octet) = self.text.get(self.offset) {
            match octet {
                b' ' | b'\t' | b'\r' | b'\n' | b';' | b'(' | b')' => break,
                b'\\' => self.offset += escape_length(self.text, self.offset)?,
                // The value of a service parameter: alpn="h2,h3".
                b'"' if self.offset > start && self.text[self.offset - 1] == b'=' => {
                    self.offset = quote_end(self.text, self.offset + 1)? + 1;
                }
                0..0x20 | 0x7f => return Err("a control character, which has to be written as \\DDD"),
                0xc2 if self.text.get(self.offset + 1) == Some(&0xa0) => {
                    return Err("a no-break space; expected spaces and tabs");
                }
                _ => self.offset += 1,
            }
        }
        Ok(Token::bare(self.text.get(start..self.offset).unwrap_or_default()))
    }
}

/// Returns the offset of the quote that closes a string whose content starts at `offset`.
fn quote_end(text: &[u8], mut offset: usize) -> Result<usize, &'static str> {
    loop {
        match text.get(offset) {
            None | Some(b'\n') => return Err("a quote is not closed"),
            Some(b'"') => return Ok(offset),
            Some(b'\\') => offset += escape_length(text, offset)?,
            Some(_) => offset += 1,
        }
    }
}

/// Returns the number of octets to skip at a backslash, so that an escaped quote or space does not end the
/// token.
fn escape_length(text: &[u8], offset: usize) -> Result<usize, &'static str> {
    match text.get(offset + 1) {
        None | Some(b'\r' | b'\n') => Err("a backslash ends the line"),
        Some(_) => Ok(2),
    }
}

/// Tokenizes the RDATA of one record, given as a single line. Comments and parentheses exist only in files. A
/// user who types `;`, `(` or `)` here means the literal character, and must quote it.
pub(super) fn tokenize(text: &[u8]) -> Result<Vec<Token<'_>>, &'static str> {
    let mut lexer = Lexer::new(text);
    let mut tokens = Vec::new();
    let mut offset = 0;
    while let Some(&octet) = text.get(offset) {
        match octet {
            b' ' | b'\t' => offset += 1,
            b';' | b'(' | b')' => return Err("';', '(' and ')' have to be inside quotes"),
            0..0x20 | 0x7f => return Err("control characters have to be written as \\DDD"),
            _ => {
                lexer.offset = offset;
                tokens.push(if octet == b'"' { lexer.read_quoted()? } else { lexer.read_unquoted()? });
                offset = lexer.offset;
            }
        }
    }
    Ok(tokens)
}
