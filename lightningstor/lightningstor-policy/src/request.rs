//! The input of policy evaluation: principal, action, resource and context.

use std::{borrow::Cow, collections::BTreeMap};

/// Who wants to do what.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// Who.
    pub principal: Principal<'a>,
    /// As policies name it: `s3:GetObject`.
    pub action: &'a str,
    /// To what bucket. A policy says nothing about others than its own.
    pub bucket: &'a str,
    /// To which object of it, if the action is one on objects.
    pub key: Option<&'a str>,
    /// What conditions may ask for.
    pub context: &'a Context,
}

/// Who sends a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal<'a> {
    /// Nobody has signed it.
    Anonymous,
    /// Signed with an access key, which policies name as a user: `arn:aws:iam::123456789012:user/backup`.
    AccessKey {
        /// The project's number, 12 digits.
        account: &'a str,
        /// The key's name in its project.
        name: &'a str,
    },
}

/// The condition keys of a request, such as `aws:SourceIp`, and their values. Case makes no difference to the names. What is not here
/// is absent, which conditions can tell from an empty value.
///
/// What follows from the [`Principal`] is there by itself: `aws:username`, `aws:PrincipalArn`, `aws:PrincipalAccount` and
/// `aws:PrincipalType`. An anonymous request has no `aws:userid`: a policy that asks for one is not taken for public.
#[derive(Debug, Clone, Default)]
pub struct Context(BTreeMap<String, Vec<String>>);

impl Context {
    /// Adds a value to those that the key has.
    pub fn add(&mut self, key: &str, value: impl Into<String>) {
        self.0.entry(key.to_lowercase()).or_default().push(value.into());
    }
}

impl<K: AsRef<str>, V: Into<String>> FromIterator<(K, V)> for Context {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(values: I) -> Self {
        let mut context = Self::default();
        values.into_iter().for_each(|(key, value)| context.add(key.as_ref(), value));
        context
    }
}

impl Request<'_> {
    /// The values of a condition key, whose name is in lower case.
    pub(crate) fn values(&self, key: &str) -> Cow<'_, [String]> {
        match self.principal.value(key) {
            Some(value) => Cow::Owned(vec![value]),
            None => Cow::Borrowed(self.context.0.get(key).map_or(&[], Vec::as_slice)),
        }
    }
}

impl Principal<'_> {
    fn value(&self, key: &str) -> Option<String> {
        match (self, key) {
            (Self::Anonymous, "aws:principaltype") => Some("Anonymous".to_owned()),
            (Self::AccessKey { .. }, "aws:principaltype") => Some("User".to_owned()),
            (Self::AccessKey { account, .. }, "aws:principalaccount") => Some((*account).to_owned()),
            (Self::AccessKey { name, .. }, "aws:username") => Some((*name).to_owned()),
            (Self::AccessKey { account, name }, "aws:principalarn") => {
                Some(format!("arn:aws:iam::{account}:user/{name}"))
            }
            _ => None,
        }
    }
}
