//! A statement's resources: the bucket or its objects.

use crate::{
    error::{Fault, PolicyError},
    json::Json,
    policy::Version,
    question::{Question, Steps},
    template::Template,
    wildcard::{self, Case},
};

#[derive(Debug, Clone)]
pub(crate) struct Resources {
    is_not: bool,
    named: Vec<Resource>,
}

/// By the path that requests have: `photos` is the bucket, and `photos/cat.jpg` an object of it. So a `*` may stand for both.
#[derive(Debug, Clone)]
struct Resource {
    path: Template,
    may_be_bucket: bool,
    may_be_objects: bool,
}

impl Resources {
    pub(crate) fn parse(
        json: &Json,
        is_not: bool,
        bucket: &str,
        version: Version,
    ) -> Result<Self, PolicyError> {
        let named = json.some(|json| Ok(Resource::parse(json.text()?, bucket, version)?))?;
        Ok(Self { is_not, named })
    }

    pub(crate) fn include(&self, question: &Question<'_>) -> bool {
        self.named.iter().any(|resource| resource.is(question)) != self.is_not
    }

    /// Whether an action on the bucket itself can be meant.
    pub(crate) fn may_be_bucket(&self) -> bool {
        self.is_not || self.named.iter().any(|resource| resource.may_be_bucket)
    }

    /// Whether an action on objects can be meant.
    pub(crate) fn may_be_objects(&self) -> bool {
        self.is_not || self.named.iter().any(|resource| resource.may_be_objects)
    }
}

impl Resource {
    /// Reads a pattern that the bucket or objects of it can fit. Any other one is a mistake.
    fn parse(text: &str, bucket: &str, version: Version) -> Result<Self, Fault> {
        let foreign = || Fault::Resource { found: text.to_owned(), bucket: bucket.to_owned() };
        let path = Template::pattern(text.strip_prefix("arn:aws:s3:::").ok_or_else(foreign)?, version)?;
        let widest = path.widest();
        let may_be_bucket = wildcard::fits(&widest, bucket, Case::Kept, &Steps::default());
        let may_be_objects = wildcard::may_begin(&widest, &format!("{bucket}/"));
        if may_be_bucket || may_be_objects {
            Ok(Self { path, may_be_bucket, may_be_objects })
        } else {
            Err(foreign())
        }
    }

    fn is(&self, question: &Question<'_>) -> bool {
        self.path.fits(&question.path, Case::Kept, question)
    }
}
