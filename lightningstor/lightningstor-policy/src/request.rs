//! The input of policy evaluation: principal, action, resource and context.

use std::{borrow::Cow, collections::BTreeMap};

/// A request to authorize.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The caller.
    pub principal: Principal<'a>,
    /// The action, such as `s3:GetObject`.
    pub action: &'a str,
    /// The target bucket. A policy applies only to its own bucket.
    pub bucket: &'a str,
    /// The object key, for actions on objects.
    pub key: Option<&'a str>,
    /// The values of condition keys.
    pub context: &'a Context,
}

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal<'a> {
    /// The request is unsigned.
    Anonymous,
    /// Signed with an access key, which policies name as a user: `arn:aws:iam::123456789012:user/backup`.
    AccessKey {
        /// The project's number, 12 digits.
        account: &'a str,
        /// The key's name in its project.
        name: &'a str,
    },
}

/// The condition keys of a request, such as `aws:SourceIp`, and their values. Keys are case-insensitive.
/// Conditions distinguish an absent key from an empty value.
///
/// `aws:username`, `aws:PrincipalArn`, `aws:PrincipalAccount` and `aws:PrincipalType` are derived from the
/// [`Principal`]. An anonymous request has no `aws:userid`, because a policy that requires one is not
/// considered public.
#[derive(Debug, Clone, Default)]
pub struct Context(BTreeMap<String, Vec<String>>);

impl Context {
    /// Appends a value to a key.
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
