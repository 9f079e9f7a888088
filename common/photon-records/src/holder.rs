//! Owners and users of a resource that are in another service.
//!
//! A resource that was created for another one is *owned*: it is deleted with its owner. A resource that another
//! one refers to is *used*, and stays. In both cases, only the holder's service may delete or redirect it, unless
//! an operator forces a deletion.

use std::fmt;

use photon_runtime::{Action, Principal, Resource, authorize, principal};
use serde::{Deserialize, Serialize};
use tonic::{Request, Status, metadata::MetadataValue};

use crate::validation::{InvalidField, validate_text};

/// The request header in which a service names the resource that it acts for.
const HEADER: &str = "photon-holder-bin";

/// A resource that owns or uses a resource of another service. The field names are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Holder {
    /// The holder's service, such as `plasmavmc`.
    pub service: String,
    /// The holder's kind as messages name it, such as `load balancer`.
    pub kind: String,
    /// The holder's ID. May be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The holder's name when it was last reported. May be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// True for an owner, false for a user.
    pub is_owner: bool,
}

/// A refusal to delete or redirect a resource that is owned or used.
#[derive(Debug, thiserror::Error)]
#[error("{resource} {}", describe_hold(holder))]
#[non_exhaustive]
pub struct HeldError {
    /// The resource, such as `the port`.
    pub resource: String,
    /// Its owner or user.
    pub holder: Box<Holder>,
}

fn describe_hold(holder: &Holder) -> String {
    let kind = &holder.kind;
    if holder.is_owner {
        format!("belongs to {holder}; change or delete that {kind} instead")
    } else {
        format!("is in use by {holder}; change or delete that {kind} first")
    }
}

impl From<HeldError> for Status {
    fn from(error: HeldError) -> Self {
        Self::failed_precondition(error.to_string())
    }
}

impl Holder {
    /// Describes a user. [`Self::owning`] makes it an owner.
    pub fn new(service: &str, kind: &str, id: impl ToString, name: &str) -> Self {
        Self {
            service: service.to_owned(),
            kind: kind.to_owned(),
            id: id.to_string(),
            name: name.to_owned(),
            is_owner: false,
        }
    }

    /// Sets whether the holder is an owner.
    #[must_use]
    pub fn owning(self, is_owner: bool) -> Self {
        Self { is_owner, ..self }
    }

    /// Returns the refusal for `resource`, such as `the port`.
    pub fn refuse(&self, resource: impl Into<String>) -> HeldError {
        HeldError { resource: resource.into(), holder: Box::new(self.clone()) }
    }

    /// Wraps a message in a request that is made on behalf of this holder.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let value = serde_json::to_vec(self).unwrap_or_default();
        request.metadata_mut().insert_bin(HEADER, MetadataValue::from_bytes(&value));
        request
    }

    /// Returns the holder on whose behalf a request is made. For a service that names none, only
    /// [`Self::service`] is set.
    ///
    /// # Errors
    /// If the header is malformed, or the caller may not act for the holder's service.
    pub fn of_request<T>(request: &Request<T>) -> Result<Option<Self>, Status> {
        let caller = principal(request)?;
        let Some(value) = request.metadata().get_bin(HEADER) else {
            let Principal::Service { service, .. } = caller else { return Ok(None) };
            return Ok(Some(Self { service: service.clone(), ..Self::default() }));
        };
        let holder: Option<Self> =
            value.to_bytes().ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let holder = holder.ok_or_else(|| Status::invalid_argument(format!("{HEADER} is malformed")))?;
        holder.admit(caller)?;
        Ok(Some(holder))
    }

    /// Validates a holder that `caller` has sent.
    ///
    /// # Errors
    /// If a field is too long, or the caller may not act for the holder's service.
    pub fn admit(&self, caller: &Principal) -> Result<(), Status> {
        self.validate().map_err(|error| error.to_status())?;
        Ok(authorize(caller, Action::Write, &Resource::Namespace(&self.service))?)
    }

    fn validate(&self) -> Result<(), InvalidField> {
        let fields = [&self.service, &self.kind, &self.id, &self.name];
        fields.into_iter().try_for_each(|text| validate_text("holder", text).map(drop))
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.name.as_str(), self.id.as_str()) {
            ("", "") => write!(f, "a {}", self.kind),
            ("", label) | (label, _) => write!(f, "{} {label}", self.kind),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use photon_runtime::MemberRole;
    use tonic::Code;

    use super::*;

    fn sent_by(mut request: Request<()>, caller: Principal) -> Result<Option<Holder>, Status> {
        request.extensions_mut().insert(Arc::new(caller));
        Holder::of_request(&request)
    }

    fn service(name: &str) -> Principal {
        Principal::Service { service: name.to_owned(), node: "node-1".to_owned() }
    }

    #[test]
    fn only_its_service_acts_for_a_holder() {
        let holder = Holder::new("plasmavmc", "instance", 7, "wéb").owning(true);
        let member = Principal::Member {
            name: "ada".to_owned(),
            project: "shop".to_owned(),
            role: MemberRole::Editor,
        };

        assert_eq!(sent_by(holder.request(()), service("plasmavmc")).unwrap(), Some(holder.clone()));
        for caller in [service("fiberlb"), member.clone()] {
            assert_eq!(sent_by(holder.request(()), caller).unwrap_err().code(), Code::PermissionDenied);
        }
        assert_eq!(sent_by(Request::new(()), member).unwrap(), None);
        assert_eq!(sent_by(Request::new(()), service("fiberlb")).unwrap().unwrap().service, "fiberlb");
    }

    #[test]
    fn refusal_names_the_holder() {
        let user = Holder::new("plasmavmc", "instance", 7, "web");
        let unnamed_owner = Holder::new("fiberlb", "load balancer", 7, "").owning(true);

        assert_eq!(
            user.refuse("the port").to_string(),
            "the port is in use by instance web; change or delete that instance first"
        );
        assert_eq!(
            unnamed_owner.refuse("the port").to_string(),
            "the port belongs to load balancer 7; change or delete that load balancer instead"
        );
    }

    #[test]
    fn stored_form_is_stable() {
        let holder = Holder::new("plasmavmc", "instance", 7, "web").owning(true);
        let expected = r#"{"service":"plasmavmc","kind":"instance","id":"7","name":"web","is_owner":true}"#;
        assert_eq!(serde_json::to_string(&holder).unwrap(), expected);
    }
}
