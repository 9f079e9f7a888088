//! Parses request fields by Octavia's rules.

use fiberlb_proto::v1::{Note, Notes, Tags};
use photon_projects::openstack::{self, Dialect};
use serde_json::Value;

use super::{enums, fault::Fault};

/// The fields of an object in a request.
pub(super) type Fields = openstack::Fields<Fault>;

impl Dialect for Fault {
    type Notes = Notes;

    fn malformed(message: String) -> Self {
        Self::invalid(message)
    }

    fn refused(field: &str, found: &str, accepted: &str) -> Self {
        Self::invalid_value(field, found, accepted)
    }

    fn unread(kind: &str, field: &str, value: &Value) -> Result<(), Self> {
        enums::check_unread_field(kind, field, value)
    }

    fn notes(tags: Option<Vec<String>>, others: Vec<(String, String)>) -> Notes {
        let others = others.into_iter().map(|(name, value)| Note { name, value }).collect();
        Notes { tags: tags.map(|tags| Tags { tags }), others }
    }
}
