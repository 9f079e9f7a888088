//! The request context: the caller and their rights.

use std::{ops::Deref, sync::Arc};

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
};
use photon_projects::openstack;
pub(super) use photon_projects::openstack::Answer;
use photon_runtime::{Action, BudgetPermit, Principal};

use super::{Octavia, fault::Fault};
use crate::api::Caller;

/// Concurrent requests that project members share. The rest of the port's capacity stays free for operators.
const MEMBER_REQUESTS_MAX: usize = 1_024;

/// The context of an authenticated request.
#[derive(Debug)]
pub(super) struct RequestContext {
    inner: openstack::RequestContext,
    _permit: Option<BudgetPermit<String>>,
}

impl Deref for RequestContext {
    type Target = openstack::RequestContext;

    fn deref(&self) -> &openstack::RequestContext {
        &self.inner
    }
}

impl FromRequestParts<Octavia> for RequestContext {
    type Rejection = Fault;

    async fn from_request_parts(parts: &mut Parts, octavia: &Octavia) -> Result<Self, Fault> {
        let inner =
            openstack::RequestContext::read(parts, &octavia.keystone).await.map_err(Fault::Keystone)?;
        let busy = || {
            Fault::Octavia(
                StatusCode::TOO_MANY_REQUESTS,
                "The project has too many requests in progress.".to_owned(),
            )
        };
        let permit = match inner.request(()).extensions().get::<Arc<Principal>>().map(Arc::as_ref) {
            Some(Principal::Member { project, .. }) => Some(
                octavia.requests.try_acquire_share(project.clone(), MEMBER_REQUESTS_MAX).ok_or_else(busy)?,
            ),
            _ => None,
        };
        Ok(Self { inner, _permit: permit })
    }
}

impl RequestContext {
    /// Authorizes the caller for `action`, as the gRPC API does.
    pub(super) fn caller(&self, action: Action) -> Result<Caller, Fault> {
        Ok(Caller::admit(&self.request(()), action)?)
    }
}
