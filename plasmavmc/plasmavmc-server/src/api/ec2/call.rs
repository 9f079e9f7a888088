//! Authentication and parsing of an EC2 request.

use std::{mem, sync::Arc};

use axum::http::{HeaderValue, header::HOST, request::Parts};
use lightningstor_sigv4::{AuthError, authenticate_whole};
use photon_runtime::{Action, Principal};
use time::OffsetDateTime;
use tonic::Request;

use super::{
    Ec2, audit,
    fault::{Code, Fault},
    form::Form,
};
use crate::api::{Api, Caller};

/// An authenticated EC2 request.
pub(super) struct Call {
    pub(super) ec2: Ec2,
    pub(super) action: String,
    pub(super) form: Form,
    /// The host name that the client addressed.
    pub(super) host: String,
    pub(super) principal: Arc<Principal>,
}

impl Call {
    /// Authenticates a request and parses its parameters.
    pub(super) async fn from_request(ec2: Ec2, parts: &Parts, body: &[u8]) -> Result<Self, Fault> {
        let query = parts.uri.query().unwrap_or_default();
        let form = Form::parse(query, &String::from_utf8_lossy(body));
        let entry = audit::describe_request(form.as_ref().ok());
        let principal = authenticate(&ec2, parts, body).await?;
        entry.set_caller(&principal, None);
        entry.announce();
        let mut form = form?;
        let action = form.required("Action")?;
        // Any version is accepted, because later versions only add to this one.
        form.text("Version");
        let host = String::from_utf8_lossy(host(parts)).into_owned();
        Ok(Self { ec2, action, form, host, principal })
    }

    pub(super) fn api(&self) -> &Api {
        &self.ec2.0.api
    }

    /// Wraps a message in a gRPC request from the same caller.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        request_as(&self.principal, message)
    }

    /// The project of the access key.
    pub(super) fn project(&self) -> &str {
        self.principal.project().unwrap_or_default()
    }

    /// Returns a project's AWS-style account number.
    pub(super) fn account(&self, project: &str) -> String {
        self.api().projects.known(project).map(|project| project.account).unwrap_or_default()
    }

    /// Finishes parsing: rejects unconsumed parameters, authorizes the caller and handles `DryRun`.
    pub(super) fn validate_and_authorize(&mut self, action: Action) -> Result<(), Fault> {
        let is_dry_run = self.form.flag("DryRun")?;
        mem::take(&mut self.form).finish()?;
        Caller::admit(&self.request(()), action)?;
        match is_dry_run {
            true => {
                let message = "The request would have succeeded, but DryRun is set";
                Err(Fault::new(Code::DryRunOperation, message))
            }
            false => Ok(()),
        }
    }
}

/// Wraps a message in a gRPC request from `principal`.
pub(super) fn request_as<T>(principal: &Arc<Principal>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(Arc::clone(principal));
    request
}

/// Returns the `Host` header or, for HTTP/2, the URI's authority.
fn host(parts: &Parts) -> &[u8] {
    let authority = parts.uri.authority().map(|host| host.as_str().as_bytes());
    parts.headers.get(HOST).map(HeaderValue::as_bytes).or(authority).unwrap_or_default()
}

/// Verifies the request's signature and returns the signer.
async fn authenticate(ec2: &Ec2, parts: &Parts, body: &[u8]) -> Result<Arc<Principal>, Fault> {
    let mut headers: Vec<_> =
        parts.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    if !parts.headers.contains_key(HOST) {
        // HTTP/2 clients sign the authority as a `host` header.
        headers.push(("host", host(parts)));
    }
    let request = lightningstor_sigv4::Request {
        method: parts.method.as_str(),
        path: parts.uri.path(),
        query: parts.uri.query().unwrap_or_default(),
        headers: &headers,
    };
    let claim = authenticate_whole(&request, body, &ec2.0.endpoint, OffsetDateTime::now_utc());
    let Some(claim) = claim.map_err(|error| auth_fault(&error))? else {
        let message = "The request is not signed; create an access key with photon storage key create, and sign with it";
        return Err(Fault::new(Code::AuthFailure, message));
    };
    if claim.session_token().is_some() {
        return Err(Fault::new(Code::AuthFailure, "Temporary credentials are not supported"));
    }
    let signer = ec2.0.signing_keys.find(claim.access_key(), claim.scope()).await?;
    claim.verify(&signer.key).map_err(|error| auth_fault(&error))?;
    Ok(signer.principal)
}

fn auth_fault(error: &AuthError) -> Fault {
    let code = match error {
        AuthError::Skewed { .. } | AuthError::Expired { .. } | AuthError::NotYet { .. } => {
            Code::RequestExpired
        }
        _ => Code::AuthFailure,
    };
    Fault::new(code, error.to_string())
}
