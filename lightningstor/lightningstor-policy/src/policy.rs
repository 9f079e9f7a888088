//! Parses and evaluates a policy document.

use crate::{
    error::{PolicyError, PolicyErrorKind},
    evaluation::Evaluation,
    json::Json,
    request::Request,
    statement::{Effect, Statement},
};

/// The maximum size of a policy without white space between tokens, which S3 does not count.
pub const POLICY_BYTES_MAX: usize = 20 * 1024;
/// The maximum size of a policy including white space.
pub const TEXT_BYTES_MAX: usize = 64 * 1024;

const ELEMENTS: [&str; 3] = ["Version", "Id", "Statement"];

/// A parsed bucket policy.
#[derive(Debug, Clone)]
pub struct Policy {
    text: String,
    bucket: String,
    statements: Vec<Statement>,
    reads_tags: bool,
}

/// The result of evaluating a policy for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// An Allow statement matches, and no Deny statement does.
    Allow,
    /// A Deny statement matches, or the evaluation budget is exhausted.
    Deny,
    /// No statement matches.
    Silent,
}

/// The version of the policy language.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    /// 2008-10-17, the default.
    Version2008,
    /// 2012-10-17.
    Version2012,
}

impl Policy {
    /// Parses a bucket's policy, rejecting the documents that S3 rejects as `MalformedPolicy`.
    pub fn parse(text: &str, bucket: &str) -> Result<Self, PolicyError> {
        if text.len() > TEXT_BYTES_MAX || bytes_without_space(text) > POLICY_BYTES_MAX {
            return Err(PolicyErrorKind::Size.into());
        }
        let json: Json = serde_json::from_str(text).map_err(PolicyErrorKind::Json)?;
        let policy = json.object()?.deny_unknown_keys(&ELEMENTS)?;
        policy.optional("Id", Json::text)?;
        let version = policy.optional("Version", Version::parse)?.unwrap_or(Version::Version2008);
        let statement = |json| Statement::parse(json, bucket, version);
        let statements = policy.required("Statement", |json| json.parse_nonempty(statement))?;
        let reads_tags = json.contains_text("s3:existingobjecttag/");
        Ok(Self { text: text.to_owned(), bucket: bucket.to_owned(), statements, reads_tags })
    }

    /// The text as it was given, which `GetBucketPolicy` returns.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether the policy may use `s3:ExistingObjectTag/…`, which requires reading the object.
    pub fn reads_tags(&self) -> bool {
        self.reads_tags
    }

    /// Evaluates a request. Requests for other buckets yield [`Decision::Silent`].
    pub fn decide(&self, request: &Request<'_>) -> Decision {
        if request.bucket != self.bucket {
            return Decision::Silent;
        }
        let evaluation = Evaluation::new(request);
        let any_matches = |effect| {
            let mut statements = self.statements.iter().filter(|statement| statement.effect == effect);
            statements.any(|statement| statement.matches(&evaluation))
        };
        let decision = if any_matches(Effect::Deny) {
            Decision::Deny
        } else if any_matches(Effect::Allow) {
            Decision::Allow
        } else {
            Decision::Silent
        };
        if evaluation.budget.is_exhausted() { Decision::Deny } else { decision }
    }

    /// Whether the policy is public, as defined by `GetBucketPolicyStatus` and Block Public Access. Deny
    /// statements are ignored.
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(Statement::is_public)
    }
}

impl Version {
    fn parse(json: &Json) -> Result<Self, PolicyError> {
        match json.text()? {
            "2012-10-17" => Ok(Self::Version2012),
            "2008-10-17" => Ok(Self::Version2008),
            other => Err(PolicyErrorKind::Version { found: other.to_owned() }.into()),
        }
    }

    /// Whether `${aws:username}` is a variable. In the older language, it is text.
    pub(crate) fn has_variables(self) -> bool {
        self == Self::Version2012
    }
}

fn bytes_without_space(text: &str) -> usize {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let is_counted = |byte: &u8| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_quoted || !byte.is_ascii_whitespace()
    };
    text.bytes().filter(is_counted).count()
}
