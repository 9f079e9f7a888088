//! Patterns in which `*` stands for any text and `?` for one character.

use std::str::Chars;

use crate::evaluation::StepBudget;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Symbol {
    Char(char),
    /// `?`
    One,
    /// `*`
    Any,
}

/// Whether matching is case-sensitive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Case {
    Sensitive,
    Insensitive,
}

impl From<char> for Symbol {
    fn from(character: char) -> Self {
        match character {
            '*' => Self::Any,
            '?' => Self::One,
            other => Self::Char(other),
        }
    }
}

/// Whether the pattern matches the whole text. Returns false if the budget runs out.
///
/// Backtracks only to the latest `*`: the earlier part of the pattern already matches, and moving it cannot
/// help. The cost is therefore at most the product of the two lengths.
pub(crate) fn matches(pattern: &[Symbol], text: &str, case: Case, budget: &StepBudget) -> bool {
    let mut pattern = pattern;
    let mut text = text.chars();
    let mut backtrack: Option<(&[Symbol], Chars<'_>)> = None;
    while budget.consume(1) {
        let mut rest = text.clone();
        match (pattern.split_first(), rest.next()) {
            (Some((Symbol::Any, after)), _) => {
                backtrack = Some((after, text.clone()));
                pattern = after;
            }
            (Some((symbol, after)), Some(character)) if symbol.matches(character, case) => {
                pattern = after;
                text = rest;
            }
            (None, None) => return true,
            // Backtracking would only leave less text for the same pattern.
            (Some(_), None) => return false,
            (_, Some(_)) => {
                let Some((after, from)) = &mut backtrack else { return false };
                from.next();
                pattern = after;
                text = from.clone();
            }
        }
    }
    false
}

/// Whether the pattern can match some text that starts with `prefix`.
pub(crate) fn can_match_prefix(pattern: &[Symbol], prefix: &str) -> bool {
    let mut pattern = pattern.iter();
    for character in prefix.chars() {
        match pattern.next() {
            Some(Symbol::Any) => return true,
            Some(symbol) if symbol.matches(character, Case::Sensitive) => {}
            _ => return false,
        }
    }
    true
}

impl Symbol {
    fn matches(self, character: char, case: Case) -> bool {
        match self {
            Self::Char(expected) if case == Case::Insensitive => {
                expected.to_lowercase().eq(character.to_lowercase())
            }
            Self::Char(expected) => expected == character,
            Self::One | Self::Any => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Tries every length for every `*`.
    fn matches_naively(pattern: &str, text: &str) -> bool {
        let mut rest = pattern.chars();
        let mut text_rest = text.chars();
        match rest.next() {
            None => text.is_empty(),
            Some('*') => {
                matches_naively(rest.as_str(), text)
                    || text_rest.next().is_some() && matches_naively(pattern, text_rest.as_str())
            }
            Some(symbol) => {
                text_rest.next().is_some_and(|character| symbol == '?' || symbol == character)
                    && matches_naively(rest.as_str(), text_rest.as_str())
            }
        }
    }

    fn matches_text(pattern: &str, text: &str) -> bool {
        let pattern: Vec<Symbol> = pattern.chars().map(Symbol::from).collect();
        matches(&pattern, text, Case::Sensitive, &StepBudget::default())
    }

    proptest! {
        #[test]
        fn matcher_agrees_with_naive_matcher(pattern in "[ab*?ü]{0,12}", text in "[abü]{0,12}") {
            prop_assert_eq!(matches_text(&pattern, &text), matches_naively(&pattern, &text));
        }

        #[test]
        fn matcher_never_panics(pattern in any::<String>(), text in any::<String>()) {
            matches_text(&pattern, &text);
            prop_assert!(matches_text("*", &text));
        }
    }

    #[test]
    fn prefix_matching_honours_wildcards() {
        for (pattern, expected) in [
            ("*", true),
            ("ab*", true),
            ("a?c", true),
            ("abc", true),
            ("ab", true),
            ("a", false),
            ("b*", false),
        ] {
            let symbols: Vec<Symbol> = pattern.chars().map(Symbol::from).collect();
            assert_eq!(can_match_prefix(&symbols, "ab"), expected, "{pattern}");
        }
    }

    #[test]
    fn many_stars_do_not_backtrack_exponentially() {
        let pattern = "*a".repeat(5_000) + "b";
        let text = "a".repeat(20_000);
        assert!(!matches_text(&pattern, &text));
    }

    #[test]
    fn case_sensitivity_is_configurable() {
        let pattern = ['G', 'É', 't'].map(Symbol::Char);
        assert!(matches(&pattern, "géT", Case::Insensitive, &StepBudget::default()));
        assert!(!matches(&pattern, "géT", Case::Sensitive, &StepBudget::default()));
    }
}
