//! The tokens file: the hash, name and role of each valid token.
//!
//! The file holds no usable secret, so reading it does not grant access. A lookup compares every entry in
//! constant time, even after a match.

use std::{collections::BTreeSet, path::Path, str::FromStr, sync::Arc};

use serde::Deserialize;
use subtle::{Choice, ConditionallySelectable as _, ConstantTimeEq as _};

use crate::{
    config::{ConfigError, toml_problem},
    principal::{Principal, Role},
    read_text,
    token::{Token, digest},
};

const KEY: &str = "auth.tokens_file";

/// The valid tokens from the file.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Tokens(Vec<HashedToken>);

#[derive(Debug, PartialEq)]
struct HashedToken {
    digest: [u8; 32],
    principal: Arc<Principal>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    token: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    sha256: String,
    role: Role,
}

impl Tokens {
    pub(super) fn read(path: &Path) -> Result<Self, ConfigError> {
        let text = read_text(path).map_err(|source| ConfigError::unreadable(KEY, path, source))?;
        text.parse().map_err(|problem: String| ConfigError::file(KEY, path, problem.trim_end(), None))
    }

    pub(super) fn has_name(&self, token_name: &str) -> bool {
        self.0.iter().any(|entry| match entry.principal.as_ref() {
            Principal::Operator { name, .. } => name.eq_ignore_ascii_case(token_name),
            Principal::Service { .. } | Principal::Member { .. } => false,
        })
    }

    pub(super) fn role(&self, token: &str) -> Option<Role> {
        match self.find(token)?.as_ref() {
            Principal::Operator { role, .. } => Some(*role),
            Principal::Service { .. } | Principal::Member { .. } => None,
        }
    }

    /// Returns the token's principal.
    pub(super) fn find(&self, token: &str) -> Option<Arc<Principal>> {
        let digest = digest(token);
        let mut match_index = u64::MAX;
        for (index, entry) in (0_u64..).zip(&self.0) {
            let equal: Choice = entry.digest.ct_eq(&digest);
            match_index.conditional_assign(&index, equal);
        }
        let entry = self.0.get(usize::try_from(match_index).ok()?)?;
        Some(Arc::clone(&entry.principal))
    }
}

/// Appends a token to the text of a tokens file, leaving the existing text unchanged.
///
/// # Errors
/// If the text is not a valid tokens file, or already has a token with that name.
pub fn add_token(text: &str, name: &str, token: &Token, role: Role) -> Result<String, TokensError> {
    let quoted_name = toml::Value::from(name);
    let role = match role {
        Role::Admin => "admin",
        Role::Viewer => "viewer",
    };
    let gap = if text.is_empty() || text.ends_with("\n\n") { "" } else { "\n" };
    let sha256 = token.sha256_hex();
    let updated =
        format!("{text}{gap}[[token]]\nname = {quoted_name}\nsha256 = \"{sha256}\"\nrole = \"{role}\"\n");
    match updated.parse::<Tokens>() {
        Ok(_) => Ok(updated),
        Err(problem) => Err(TokensError(problem.trim_end().to_owned())),
    }
}

/// Removes the named token from the text of a tokens file, including comments within its entry. The remaining
/// text is unchanged.
///
/// # Errors
/// If the text is not a valid tokens file, or has no token with that name.
pub fn remove_token(text: &str, name: &str) -> Result<String, TokensError> {
    let to_error = |problem: String| TokensError(problem.trim_end().to_owned());
    text.parse::<Tokens>().map_err(to_error)?;
    let mut remaining = String::with_capacity(text.len());
    let mut found = false;
    for entry in entries(text) {
        let is_target =
            entry.parse::<File>().is_ok_and(|file| file.token.iter().any(|token| token.name == name));
        found |= is_target;
        if !is_target {
            remaining.push_str(entry);
        }
    }
    match found {
        true => Ok(remaining),
        false => Err(TokensError(format!("no token is named {name:?}"))),
    }
}

/// Splits the text before each `[[token]]` header. The first slice is the text before the first header.
fn entries(text: &str) -> Vec<&str> {
    let starts = text.match_indices("[[token]]").map(|(offset, _)| offset);
    let starts: Vec<_> = starts.filter(|offset| *offset == 0 || text[..*offset].ends_with('\n')).collect();
    let ends = starts.iter().copied().chain([text.len()]);
    [0].into_iter().chain(starts.iter().copied()).zip(ends).map(|(from, to)| &text[from..to]).collect()
}

/// An error from parsing or editing a tokens file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TokensError(String);

impl FromStr for File {
    type Err = toml::de::Error;

    fn from_str(text: &str) -> Result<Self, toml::de::Error> {
        toml::from_str(text)
    }
}

impl FromStr for Tokens {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.parse::<Token>().is_ok() {
            return Err("the file contains a single token; expected the token list, tokens.toml".to_owned());
        }
        let file: File = toml::from_str(text).map_err(|error| toml_problem(text, &error))?;
        let mut names = BTreeSet::new();
        let mut tokens = Vec::with_capacity(file.token.len());
        for entry in file.token {
            if !names.insert(entry.name.clone()) {
                return Err(format!("two tokens are named {:?}; names must be unique", entry.name));
            }
            tokens.push(entry.into_hashed_token()?);
        }
        Ok(Self(tokens))
    }
}

impl Entry {
    fn into_hashed_token(self) -> Result<HashedToken, String> {
        let digest = parse_hex_digest(&self.sha256)
            .ok_or_else(|| format!("sha256 of token {:?} is not 64 hexadecimal digits", self.name))?;
        Ok(HashedToken {
            digest,
            principal: Arc::new(Principal::Operator { name: self.name, role: self.role }),
        })
    }
}

fn parse_hex_digest(text: &str) -> Option<[u8; 32]> {
    let mut bytes = [0; 32];
    if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    for (byte, offset) in bytes.iter_mut().zip((0..64).step_by(2)) {
        *byte = u8::from_str_radix(text.get(offset..offset + 2)?, 16).ok()?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, token: &Token, role: &str) -> String {
        format!("[[token]]\nname = \"{name}\"\nsha256 = \"{}\"\nrole = \"{role}\"\n", token.sha256_hex())
    }

    #[test]
    fn find_matches_only_listed_tokens() {
        let first = Token::generate();
        let second = Token::generate();
        let text = entry("ada", &first, "admin") + &entry("bob", &second, "viewer");
        let tokens: Tokens = text.parse().unwrap();
        let name = |token: &Token| tokens.find(token.expose()).map(|principal| principal.to_string());
        assert_eq!(name(&first).as_deref(), Some("admin ada"));
        assert_eq!(name(&second).as_deref(), Some("viewer bob"));
        assert_eq!(name(&Token::generate()), None);
        assert_eq!(tokens.find(""), None);
    }

    #[test]
    fn add_token_appends_and_rejects_duplicate_name() {
        let first = Token::generate();
        let second = Token::generate();
        let one_token = add_token("# people", "ada \"x\"", &first, Role::Admin).unwrap();
        let two_tokens = add_token(&one_token, "bob", &second, Role::Viewer).unwrap();
        let tokens: Tokens = two_tokens.parse().unwrap();
        assert_eq!(tokens.find(first.expose()).unwrap().to_string(), "admin ada \"x\"");
        assert_eq!(tokens.find(second.expose()).unwrap().to_string(), "viewer bob");
        assert!(two_tokens.starts_with("# people\n"));
        assert!(add_token(&two_tokens, "bob", &first, Role::Admin).unwrap_err().to_string().contains("bob"));
        assert!(add_token("rubbish", "bob", &first, Role::Admin).is_err());
    }

    #[test]
    fn remove_token_keeps_other_entries() {
        let first = Token::generate();
        let second = Token::generate();
        let text =
            format!("# people\n{}\n{}", entry("ada", &first, "admin"), entry("bob", &second, "viewer"));
        let updated = remove_token(&text, "ada").unwrap();
        let tokens: Tokens = updated.parse().unwrap();
        assert!(updated.starts_with("# people\n") && tokens.find(first.expose()).is_none());
        assert_eq!(tokens.find(second.expose()).unwrap().to_string(), "viewer bob");
        assert!(remove_token(&updated, "ada").unwrap_err().to_string().contains("ada"));
        assert_eq!(remove_token(&updated, "bob").unwrap(), "# people\n");
    }

    #[test]
    fn raw_token_file_is_rejected_without_leaking_token() {
        let token = Token::generate();
        let problem = format!("{}\n", token.expose()).parse::<Tokens>().unwrap_err();
        assert!(problem.contains("tokens.toml") && !problem.contains(token.expose()), "{problem}");
    }

    #[test]
    fn malformed_files_are_refused_with_a_reason() {
        let token = Token::generate();
        for (text, reason) in [
            (entry("ada", &token, "root"), "unknown variant `root`, expected `admin` or `viewer`"),
            (entry("ada", &token, "admin").replace("role", "rule"), "unknown field `rule`"),
            (entry("ada", &token, "admin").repeat(2), "two tokens are named \"ada\""),
            (
                "[[token]]\nname = \"ada\"\nsha256 = \"é0\"\nrole = \"admin\"\n".to_owned(),
                "not 64 hexadecimal digits",
            ),
        ] {
            let problem = text.parse::<Tokens>().unwrap_err();
            assert!(problem.contains(reason), "{problem}");
        }
    }
}
