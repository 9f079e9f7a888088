//! The request context: the caller and the expected resource version.

use std::ops::Deref;

use axum::{
    extract::FromRequestParts,
    http::{header::IF_MATCH, request::Parts},
};
use photon_projects::{keystone::Refusal, openstack};

use super::{Neutron, fault::Fault};

/// What Neutron's clients write before the version that they mean.
const REVISION: &str = "revision_number=";

/// A request of somebody who has logged in.
#[derive(Debug)]
pub(super) struct RequestContext {
    about: openstack::RequestContext,
    if_match: String,
}

impl Deref for RequestContext {
    type Target = openstack::RequestContext;

    fn deref(&self) -> &openstack::RequestContext {
        &self.about
    }
}

impl FromRequestParts<Neutron> for RequestContext {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, neutron: &Neutron) -> Result<Self, Refusal> {
        let if_match = parts.headers.get(IF_MATCH).and_then(|value| value.to_str().ok());
        let if_match = if_match.unwrap_or_default().to_owned();
        Ok(Self { about: openstack::RequestContext::read(parts, &neutron.keystone).await?, if_match })
    }
}

impl RequestContext {
    /// The only version that the request is meant for; 0: any.
    pub(super) fn expected(&self) -> Result<u64, Fault> {
        let Some((_, behind)) = self.if_match.split_once(REVISION) else { return Ok(0) };
        let digits = behind.trim_end_matches('"');
        digits.parse().map_err(|_error| {
            Fault::invalid(format!("Bad if-match request: {digits:?} is not the number of a revision."))
        })
    }
}
