//! A statement's resources: the bucket or its objects.

use crate::{
    error::{PolicyError, PolicyErrorKind},
    evaluation::{Evaluation, StepBudget},
    json::Json,
    policy::Version,
    template::Template,
    wildcard::{self, Case},
};

#[derive(Debug, Clone)]
pub(crate) struct Resources {
    is_negated: bool,
    resources: Vec<Resource>,
}

/// A pattern for request paths: `photos` is the bucket and `photos/cat.jpg` an object, so a `*` can match
/// both.
#[derive(Debug, Clone)]
struct Resource {
    path: Template,
    may_be_bucket: bool,
    may_be_objects: bool,
}

impl Resources {
    pub(crate) fn parse(
        json: &Json,
        is_negated: bool,
        bucket: &str,
        version: Version,
    ) -> Result<Self, PolicyError> {
        let resources = json.parse_nonempty(|json| Ok(Resource::parse(json.text()?, bucket, version)?))?;
        Ok(Self { is_negated, resources })
    }

    pub(crate) fn matches(&self, evaluation: &Evaluation<'_>) -> bool {
        self.resources.iter().any(|resource| resource.matches(evaluation)) != self.is_negated
    }

    /// Whether the resources can match the bucket itself.
    pub(crate) fn may_be_bucket(&self) -> bool {
        self.is_negated || self.resources.iter().any(|resource| resource.may_be_bucket)
    }

    /// Whether the resources can match objects.
    pub(crate) fn may_be_objects(&self) -> bool {
        self.is_negated || self.resources.iter().any(|resource| resource.may_be_objects)
    }
}

impl Resource {
    /// Parses a resource ARN. Rejects patterns that match neither the bucket nor its objects.
    fn parse(text: &str, bucket: &str, version: Version) -> Result<Self, PolicyErrorKind> {
        let invalid_resource =
            || PolicyErrorKind::Resource { found: text.to_owned(), bucket: bucket.to_owned() };
        let pattern = text.strip_prefix("arn:aws:s3:::").ok_or_else(invalid_resource)?;
        let path = Template::pattern(pattern, version)?;
        let widest = path.widest();
        let may_be_bucket = wildcard::matches(&widest, bucket, Case::Sensitive, &StepBudget::default());
        let may_be_objects = wildcard::can_match_prefix(&widest, &format!("{bucket}/"));
        if may_be_bucket || may_be_objects {
            Ok(Self { path, may_be_bucket, may_be_objects })
        } else {
            Err(invalid_resource())
        }
    }

    fn matches(&self, evaluation: &Evaluation<'_>) -> bool {
        self.path.matches(&evaluation.path, Case::Sensitive, evaluation)
    }
}
