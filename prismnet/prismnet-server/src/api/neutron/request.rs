//! The request context: the caller and the expected resource version.

use std::ops::Deref;

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, header::IF_MATCH, request::Parts},
    response::{IntoResponse, Response},
};
use photon_projects::openstack;
use photon_runtime::BudgetPermit;

use super::{Neutron, fault::Fault};

/// The prefix of the revision number in an `If-Match` header.
const REVISION: &str = "revision_number=";
/// The limit on concurrent requests, shared by all projects.
const REQUESTS_MAX: usize = 1_024;

/// The context of an authenticated request.
#[derive(Debug)]
pub(super) struct RequestContext {
    inner: openstack::RequestContext,
    if_match: String,
    _permit: BudgetPermit<String>,
}

impl Deref for RequestContext {
    type Target = openstack::RequestContext;

    fn deref(&self) -> &openstack::RequestContext {
        &self.inner
    }
}

impl FromRequestParts<Neutron> for RequestContext {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, neutron: &Neutron) -> Result<Self, Response> {
        let if_match = parts.headers.get(IF_MATCH).and_then(|value| value.to_str().ok());
        let if_match = if_match.unwrap_or_default().to_owned();
        let inner = openstack::RequestContext::read(parts, &neutron.keystone)
            .await
            .map_err(IntoResponse::into_response)?;
        // Operators have a share of their own.
        let project = if inner.is_operator() { "" } else { inner.project() };
        let Some(permit) = neutron.requests.try_acquire_share(project.to_owned(), REQUESTS_MAX) else {
            let message = "The project has too many concurrent requests; try again.".to_owned();
            return Err(Fault(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", message).into_response());
        };
        Ok(Self { inner, if_match, _permit: permit })
    }
}

impl RequestContext {
    /// Returns the version required by `If-Match`, or 0 for any version.
    pub(super) fn expected_version(&self) -> Result<u64, Fault> {
        let Some((_, suffix)) = self.if_match.split_once(REVISION) else { return Ok(0) };
        let digits = suffix.trim_end_matches('"');
        digits.parse().map_err(|_error| {
            Fault::invalid(format!("Bad if-match request: {digits:?} is not the number of a revision."))
        })
    }
}
