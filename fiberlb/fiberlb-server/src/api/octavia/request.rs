//! The request context: the caller and their rights.

use std::ops::Deref;

use axum::{extract::FromRequestParts, http::request::Parts};
pub(super) use photon_projects::openstack::Answer;
use photon_projects::{keystone::Refusal, openstack};
use photon_runtime::Action;

use super::{Octavia, fault::Fault};
use crate::api::Caller;

/// A request of somebody who has logged in.
#[derive(Debug)]
pub(super) struct RequestContext(openstack::RequestContext);

impl Deref for RequestContext {
    type Target = openstack::RequestContext;

    fn deref(&self) -> &openstack::RequestContext {
        &self.0
    }
}

impl FromRequestParts<Octavia> for RequestContext {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, octavia: &Octavia) -> Result<Self, Refusal> {
        openstack::RequestContext::read(parts, &octavia.keystone).await.map(Self)
    }
}

impl RequestContext {
    /// Lets the caller in, as the gRPC API does.
    pub(super) fn caller(&self, action: Action) -> Result<Caller, Fault> {
        Ok(Caller::admit(&self.request(()), action)?)
    }
}
