//! One action: who has signed it, and what it says.

use std::{mem, sync::Arc};

use axum::http::{HeaderValue, header::HOST, request::Parts};
use lightningstor_sigv4::{AuthError, authenticate_whole};
use photon_runtime::{Action, Principal};
use time::OffsetDateTime;
use tonic::Request;

use super::{
    Ec2,
    fault::{Code, Fault},
    form::Form,
};
use crate::api::{Api, Caller};

/// An action of somebody who is known.
pub(super) struct Call {
    pub(super) ec2: Ec2,
    pub(super) action: String,
    pub(super) form: Form,
    /// Where the client thinks that we are.
    pub(super) host: String,
    pub(super) principal: Arc<Principal>,
}

impl Call {
    /// Finds out who has signed a request, and reads it.
    pub(super) async fn read(ec2: Ec2, parts: &Parts, body: &[u8]) -> Result<Self, Fault> {
        let principal = introduce(&ec2, parts, body).await?;
        let query = parts.uri.query().unwrap_or_default();
        let mut form = Form::read(query, &String::from_utf8_lossy(body))?;
        let action = form.needed("Action")?;
        // Later versions have added to this one.
        form.text("Version");
        let host = String::from_utf8_lossy(host(parts)).into_owned();
        Ok(Self { ec2, action, form, host, principal })
    }

    pub(super) fn api(&self) -> &Api {
        &self.ec2.0.api
    }

    /// What the same caller would send by gRPC.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        by(&self.principal, message)
    }

    /// The project of the access key.
    pub(super) fn project(&self) -> &str {
        self.principal.project().unwrap_or_default()
    }

    /// The number of a project, by which other clouds' words name it.
    pub(super) fn account(&self, project: &str) -> String {
        self.api().projects.known(project).map(|project| project.account).unwrap_or_default()
    }

    /// Ends reading. Whoever may not do this is refused, and so is what nobody has read.
    pub(super) fn begin(&mut self, action: Action) -> Result<(), Fault> {
        let is_trial = self.form.flag("DryRun")?;
        mem::take(&mut self.form).end()?;
        Caller::admit(&self.request(()), action)?;
        match is_trial {
            true => {
                let words = "The request would have been carried out, but DryRun is set";
                Err(Fault::new(Code::DryRunOperation, words))
            }
            false => Ok(()),
        }
    }
}

/// What somebody would send by gRPC.
pub(super) fn by<T>(principal: &Arc<Principal>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(Arc::clone(principal));
    request
}

/// Where a request was sent. HTTP/2 names that in the URL.
fn host(parts: &Parts) -> &[u8] {
    let authority = parts.uri.authority().map(|host| host.as_str().as_bytes());
    parts.headers.get(HOST).map(HeaderValue::as_bytes).or(authority).unwrap_or_default()
}

/// Who has signed a request.
async fn introduce(ec2: &Ec2, parts: &Parts, body: &[u8]) -> Result<Arc<Principal>, Fault> {
    let mut headers: Vec<_> =
        parts.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    if !parts.headers.contains_key(HOST) {
        // It is signed as a header all the same.
        headers.push(("host", host(parts)));
    }
    let sent = lightningstor_sigv4::Request {
        method: parts.method.as_str(),
        path: parts.uri.path(),
        query: parts.uri.query().unwrap_or_default(),
        headers: &headers,
    };
    let claim = authenticate_whole(&sent, body, &ec2.0.endpoint, OffsetDateTime::now_utc());
    let Some(claim) = claim.map_err(|error| refusal(&error))? else {
        let words =
            "The request is not signed; sign it by an access key, which photon storage key create makes";
        return Err(Fault::new(Code::AuthFailure, words));
    };
    if claim.session_token().is_some() {
        return Err(Fault::new(Code::AuthFailure, "There are no temporary credentials here"));
    }
    let signatory = ec2.0.signatories.find(claim.access_key(), claim.scope()).await?;
    claim.verify(&signatory.key).map_err(|error| refusal(&error))?;
    Ok(signatory.principal)
}

fn refusal(error: &AuthError) -> Fault {
    let code = match error {
        AuthError::Skewed { .. } | AuthError::Expired { .. } | AuthError::NotYet { .. } => {
            Code::RequestExpired
        }
        _ => Code::AuthFailure,
    };
    Fault::new(code, error.to_string())
}
