//! Policy strings with wildcards and, since version 2012-10-17, variables ("IAM policy elements: Variables
//! and tags" in the IAM user guide).
//!
//! A variable's value is always literal text. A variable with no value, or with several, matches nothing.

use crate::{
    error::PolicyErrorKind,
    evaluation::Evaluation,
    key,
    policy::Version,
    request::Request,
    wildcard::{self, Case, Symbol},
};

/// Parts of an ARN: `arn`, partition, service, region, account and resource, which may have colons of its
/// own.
const ARN_PARTS: usize = 6;

#[derive(Debug, Clone)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug, Clone)]
enum Part {
    Symbol(Symbol),
    Variable(Box<Variable>),
}

#[derive(Debug, Clone)]
struct Variable {
    key: String,
    default: Option<String>,
}

impl Template {
    /// Parses text in which `*` and `?` are wildcards.
    pub(crate) fn pattern(text: &str, version: Version) -> Result<Self, PolicyErrorKind> {
        Self::parse(text, version, Symbol::from)
    }

    /// Parses text in which `*` and `?` are literal.
    pub(crate) fn plain(text: &str, version: Version) -> Result<Self, PolicyErrorKind> {
        Self::parse(text, version, Symbol::Char)
    }

    fn parse(text: &str, version: Version, symbol: fn(char) -> Symbol) -> Result<Self, PolicyErrorKind> {
        let invalid_variable = |text: &str| PolicyErrorKind::Variable { found: text.to_owned() };
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some(character) = rest.chars().next() {
            if let Some(inside) = rest.strip_prefix("${").filter(|_| version.has_variables()) {
                let (variable, after) = inside.split_once('}').ok_or_else(|| invalid_variable(inside))?;
                parts.push(Part::parse(variable).ok_or_else(|| invalid_variable(variable))?);
                rest = after;
            } else {
                parts.push(Part::Symbol(symbol(character)));
                rest = &rest[character.len_utf8()..];
            }
        }
        Ok(Self(parts))
    }

    pub(crate) fn matches(&self, text: &str, case: Case, evaluation: &Evaluation<'_>) -> bool {
        self.resolve(text, evaluation)
            .is_some_and(|pattern| wildcard::matches(&pattern, text, case, &evaluation.budget))
    }

    /// Matches each ARN component separately, so that a `*` cannot span components.
    pub(crate) fn matches_arn(&self, arn: &str, evaluation: &Evaluation<'_>) -> bool {
        let Some(pattern) = self.resolve(arn, evaluation) else { return false };
        let mut patterns = pattern.splitn(ARN_PARTS, |symbol| *symbol == Symbol::Char(':'));
        let mut parts = arn.splitn(ARN_PARTS, ':');
        (0..ARN_PARTS).all(|_| {
            let pair = patterns.next().zip(parts.next());
            pair.is_some_and(|(pattern, part)| {
                wildcard::matches(pattern, part, Case::Sensitive, &evaluation.budget)
            })
        })
    }

    /// Returns the pattern with each variable replaced by `*`. Text that fails to match it cannot match for
    /// any request.
    pub(crate) fn widest(&self) -> Vec<Symbol> {
        let widest = |part: &Part| match part {
            Part::Symbol(symbol) => *symbol,
            Part::Variable(_) => Symbol::Any,
        };
        self.0.iter().map(widest).collect()
    }

    /// Whether the template has no wildcards or variables.
    pub(crate) fn is_fixed(&self) -> bool {
        self.0.iter().all(|part| matches!(part, Part::Symbol(Symbol::Char(_))))
    }

    /// Substitutes the request's variables. Returns `None` if one has no value, or if the result is too long
    /// to match `text`: every symbol but `*` consumes a character.
    fn resolve(&self, text: &str, evaluation: &Evaluation<'_>) -> Option<Vec<Symbol>> {
        let symbols_max = self.0.len() + text.len();
        let mut symbols = Vec::with_capacity(self.0.len());
        for part in &self.0 {
            match part {
                Part::Symbol(symbol) => symbols.push(*symbol),
                Part::Variable(variable) => {
                    let value = variable.value(evaluation.request)?;
                    symbols.extend(value.chars().map(Symbol::Char));
                    if !evaluation.budget.consume(value.len()) || symbols.len() > symbols_max {
                        return None;
                    }
                }
            }
        }
        Some(symbols)
    }
}

impl Part {
    /// Parses the contents of `${…}`: an escaped `*`, `?` or `$`, or a condition key with an optional
    /// default.
    fn parse(text: &str) -> Option<Self> {
        if let "*" | "?" | "$" = text {
            return text.chars().next().map(|character| Self::Symbol(Symbol::Char(character)));
        }
        let (name, default) = match text.split_once(',') {
            Some((name, default)) => {
                (name, Some(default.trim().strip_prefix('\'')?.strip_suffix('\'')?.to_owned()))
            }
            None => (text, None),
        };
        Some(Self::Variable(Box::new(Variable { key: key::parse(name)?, default })))
    }
}

impl Variable {
    fn value(&self, request: &Request<'_>) -> Option<String> {
        match &*request.values(&self.key) {
            [] => self.default.clone(),
            [value] => Some(value.clone()),
            _ => None,
        }
    }
}
