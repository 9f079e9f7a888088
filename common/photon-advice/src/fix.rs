//! Builds a [`Fix`], and formats it as a `photon` command.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use crate::{Fix, FixKind};

impl FixKind {
    /// Returns a fix of this kind, without arguments.
    pub fn fix(self) -> Fix {
        Fix { kind: self.name().to_owned(), arguments: BTreeMap::new() }
    }
}

impl Fix {
    /// Takes over a fix from another API's message. Its kind may be unknown to this release.
    pub fn from_parts(kind: String, arguments: impl IntoIterator<Item = (String, String)>) -> Self {
        Self { kind, arguments: arguments.into_iter().collect() }
    }

    /// Sets an argument.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.arguments.insert(name.to_owned(), value.to_string());
        self
    }

    /// Sets an argument, or leaves it to the user if there is no value.
    #[must_use]
    pub fn with_optional(self, name: &str, value: Option<impl ToString>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Returns the kind, if this release knows it.
    pub fn known_kind(&self) -> Option<FixKind> {
        FixKind::ALL.iter().copied().find(|kind| kind.name() == self.kind)
    }

    /// Returns the command's arguments after `photon`, with a placeholder for each absent argument. Empty for an
    /// unknown kind.
    pub fn args(&self) -> Vec<String> {
        let template = self.known_kind().map_or("", FixKind::command);
        let value = |placeholder: &str| self.arguments.get(&placeholder.to_ascii_lowercase());
        let mut words = template.split_whitespace();
        let mut args = Vec::new();
        while let Some(word) = words.next() {
            if let Some(option) = word.strip_prefix('[') {
                let placeholder = words.next().unwrap_or_default().trim_end_matches(']');
                args.extend(value(placeholder).into_iter().flat_map(|value| [option, value]));
            } else if let Some(placeholder) = word.strip_suffix("...") {
                args.extend(value(placeholder).map_or(placeholder, String::as_str).split(' '));
            } else if let Some(value) = value(word).filter(|_| is_placeholder(word)) {
                // After `--`, the template's own options would be read as values.
                if value.starts_with('-') && !template.contains(" -") && !args.contains(&"--") {
                    args.push("--");
                }
                args.push(value);
            } else {
                args.push(word);
            }
        }
        args.into_iter().map(str::to_owned).collect()
    }
}

fn is_placeholder(word: &str) -> bool {
    word.starts_with(|character: char| character.is_ascii_uppercase())
}

/// Formats the command for a shell.
impl fmt::Display for Fix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("photon")?;
        self.args().iter().try_for_each(|arg| write!(f, " {}", shell_quote(arg)))
    }
}

/// Quotes an argument for a shell if needed. Brackets are quoted because some shells treat them as globs.
pub fn shell_quote(arg: &str) -> Cow<'_, str> {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_.:/".contains(character);
    if !arg.is_empty() && arg.chars().all(is_plain) {
        Cow::Borrowed(arg)
    } else {
        Cow::Owned(format!("'{}'", arg.replace('\'', r"'\''")))
    }
}

/// Like [`shell_quote`], for a positional argument that no option follows. It is never read as an option.
pub fn shell_argument(arg: &str) -> String {
    let separator = if arg.starts_with('-') { "-- " } else { "" };
    format!("{separator}{}", shell_quote(arg))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn absent_arguments_become_placeholders() {
        let fix = FixKind::SetSecurityGroup.fix().with("port", "web");

        assert_eq!(fix.to_string(), "photon net port update web --group GROUP");
    }

    #[test]
    fn user_text_stays_one_argument() {
        let fix = FixKind::EnablePort.fix().with("port", "it's; photon net access close");
        assert_eq!(fix.to_string(), r"photon net port update 'it'\''s; photon net access close' --state on");

        let fix = FixKind::AssignZone.fix().with("zone", "--help.").with("project", "shop");
        assert_eq!(fix.to_string(), "photon dns zone assign -- --help. shop");
    }

    #[test]
    fn optional_and_repeated_arguments_expand() {
        let limits = FixKind::LimitNetwork.fix().with("project", "shop").with("nat_connection", 7);
        assert_eq!(limits.to_string(), "photon project limit shop --nat-connections 7");

        let record = FixKind::CreateRecord.fix().with("data", "192.0.2.1 192.0.2.2");
        assert_eq!(record.to_string(), "photon dns record create ZONE NAME TYPE 192.0.2.1 192.0.2.2");
    }

    #[test]
    fn unknown_kind_has_no_command() {
        assert_eq!(Fix::from_parts("from_a_later_release".to_owned(), []).args(), [""; 0]);
    }

    #[test]
    fn names_of_kinds_are_unique() {
        let names: BTreeSet<_> = FixKind::ALL.iter().map(|kind| kind.name()).collect();

        assert_eq!(names.len(), FixKind::ALL.len());
    }
}
