//! Keeps streamed data, such as a guest's log or an object, from controlling the terminal.
//!
//! A pipe or a file receives the exact bytes.

use std::io::{self, IsTerminal};

use crate::output;

const ESCAPE: char = '\u{1b}';

/// Filters the chunks of one stream.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    is_terminal: bool,
    state: State,
    /// The first bytes of a character that the next chunk completes.
    incomplete: Vec<u8>,
}

#[derive(Debug, Default, Clone, Copy)]
enum State {
    #[default]
    Text,
    AfterEscape,
    InSequence,
}

impl Filter {
    pub(crate) fn new(destination: &impl IsTerminal) -> Self {
        Self { is_terminal: destination.is_terminal(), ..Self::default() }
    }

    pub(crate) fn for_stdout() -> Self {
        Self::new(&io::stdout())
    }

    pub(crate) fn print(&mut self, chunk: &[u8]) -> io::Result<()> {
        output::bytes(&self.apply(chunk))
    }

    /// Drops control characters other than line feeds and tabs. Colour and cursor sequences are dropped whole,
    /// so that a boot log stays readable.
    pub(crate) fn apply(&mut self, chunk: &[u8]) -> Vec<u8> {
        if !self.is_terminal {
            return chunk.to_vec();
        }
        let mut bytes = [self.incomplete.as_slice(), chunk].concat();
        let incomplete_len = bytes.utf8_chunks().last().map_or(0, |last| last.invalid().len());
        self.incomplete = bytes.split_off(bytes.len() - incomplete_len);
        let mut text = String::from_utf8_lossy(&bytes).into_owned();
        text.retain(|character| self.keeps(character));
        text.into_bytes()
    }

    fn keeps(&mut self, character: char) -> bool {
        let (state, is_kept) = match (self.state, character) {
            (_, ESCAPE) => (State::AfterEscape, false),
            (State::AfterEscape, '[') | (State::InSequence, ' '..='?') => (State::InSequence, false),
            (State::AfterEscape | State::InSequence, '0'..='~') => (State::Text, false),
            _ => (State::Text, !character.is_control() || matches!(character, '\n' | '\t')),
        };
        self.state = state;
        is_kept
    }
}

impl io::Write for Filter {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        self.print(chunk).map(|()| chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_are_dropped_at_any_chunk_size() {
        let data = "\x1b[1;32mOK\x1b[0m é\r\n\x1b]0;title\x07\u{9b}2J\x08\t日本".as_bytes();
        for size in 1..=data.len() {
            let mut filter = Filter { is_terminal: true, ..Filter::default() };
            let output: Vec<_> = data.chunks(size).flat_map(|chunk| filter.apply(chunk)).collect();
            assert_eq!(String::from_utf8(output).unwrap(), "OK é\n0;title2J\t日本");
        }
        assert_eq!(Filter::default().apply(data), data);
    }
}
