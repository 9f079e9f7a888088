//! Placeholders such as `${var.domain}`. They are replaced once, after parsing, so a value is never read as TOML
//! or as another placeholder.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
};

use anyhow::{Context as _, Result, bail};

use crate::resource::suggestion;

/// In scripts and policies, which have `${` of their own, only these begin a placeholder.
const PREFIXES: [&str; 3] = ["var.", "env.", "access-key."];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// A name or an ordinary value.
    Value,
    /// Inline content.
    Text,
    /// The only scope with secrets.
    UserData,
}

#[derive(Clone)]
pub(crate) enum Piece {
    Text(String),
    /// The `id` or `secret` of an access key.
    Key {
        name: String,
        part: String,
    },
}

#[derive(Default)]
pub(crate) struct Variables {
    pub(crate) values: BTreeMap<String, String>,
    /// The variables that the file declares or uses.
    pub(crate) known: BTreeSet<String>,
}

impl Variables {
    pub(crate) fn substitute(&mut self, text: &str, scope: Scope) -> Result<String> {
        Ok(with_placeholders(&self.split(text, scope)?))
    }

    pub(crate) fn split(&mut self, mut text: &str, scope: Scope) -> Result<Vec<Piece>> {
        let mut pieces = Vec::new();
        while let Some((before, after)) = text.split_once("${") {
            text = after;
            if scope != Scope::Value && !PREFIXES.iter().any(|prefix| after.starts_with(prefix)) {
                pieces.push(Piece::Text(format!("{before}${{")));
            } else if before.ends_with('$') {
                pieces.push(Piece::Text(format!("{before}{{")));
            } else {
                let parts = after.split_once('}').filter(|(name, _)| !name.contains(char::is_whitespace));
                let (name, rest) = parts.context("a placeholder has a space, or no closing brace")?;
                pieces.push(Piece::Text(before.to_owned()));
                pieces.push(self.resolve(name, scope)?);
                text = rest;
            }
        }
        pieces.push(Piece::Text(text.to_owned()));
        Ok(pieces)
    }

    fn resolve(&mut self, placeholder: &str, scope: Scope) -> Result<Piece> {
        match placeholder.split_once('.') {
            Some(("var", name)) => {
                self.known.insert(name.to_owned());
                self.values.get(name).cloned().map(Piece::Text).with_context(|| {
                    let known: Vec<&str> = self.values.keys().map(String::as_str).collect();
                    format!("neither [var] nor --var sets {name:?}{}", suggestion(name, &known))
                })
            }
            Some(("env" | "access-key", _)) if scope != Scope::UserData => {
                bail!("only user data can contain ${{{placeholder}}}")
            }
            Some(("env", name)) => environment(name).map(Piece::Text),
            Some(("access-key", rest)) => match rest.rsplit_once('.') {
                Some((name, part @ ("id" | "secret"))) => {
                    Ok(Piece::Key { name: name.to_owned(), part: part.to_owned() })
                }
                _ => bail!("${{{placeholder}}} must end with .id or .secret"),
            },
            _ => bail!(
                "${{{placeholder}}} is no placeholder; write ${{var.NAME}}, or $${{ for the text itself"
            ),
        }
    }
}

/// An empty variable is refused, because CI systems pass a missing secret as one.
pub(crate) fn environment(name: &str) -> Result<String> {
    let value = env::var(name).ok().filter(|value| !value.is_empty());
    value.with_context(|| format!("the environment variable {name} is not set, or empty"))
}

/// Joins the pieces, and keeps the placeholders of access keys.
pub(crate) fn with_placeholders(pieces: &[Piece]) -> String {
    let text = |piece: &Piece| match piece {
        Piece::Text(text) => text.clone(),
        Piece::Key { name, part } => format!("${{access-key.{name}.{part}}}"),
    };
    pieces.iter().map(text).collect()
}

/// The inverse of [`Variables::substitute`].
pub(crate) fn escape(text: &str, scope: Scope) -> String {
    let prefixes: &[&str] = if scope == Scope::Value { &[""] } else { &PREFIXES };
    let escape_one = |text: String, prefix| text.replace(&format!("${{{prefix}"), &format!("$${{{prefix}"));
    prefixes.iter().fold(text.to_owned(), escape_one)
}
