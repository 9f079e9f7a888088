//! The fields that all Neutron resources share.

use photon_projects::keystone::date;
use prismnet_proto::v1::{Notes, Route};
use serde_json::{Value, json};

/// The only availability zone.
pub(super) const ZONE: &str = "default";

/// Values of the `status` attribute.
pub(super) const ACTIVE: &str = "ACTIVE";
pub(super) const DOWN: &str = "DOWN";

/// Neutron's standard attributes.
#[derive(Debug)]
pub(super) struct Common<'a> {
    pub(super) id: &'a str,
    pub(super) project: &'a str,
    pub(super) description: &'a str,
    pub(super) version: u64,
    /// The creation and last update times.
    pub(super) times_unix_ms: [i64; 2],
    pub(super) notes: Option<&'a Notes>,
}

/// Extracts [`Common`] from a gRPC message. This is a macro because the message types share no trait. Pass
/// `None` to omit the notes.
macro_rules! common {
    ($message:expr, $notes:expr) => {
        $crate::api::neutron::views::Common {
            id: &$message.id,
            project: &$message.project_id,
            description: &$message.description,
            version: $message.version,
            times_unix_ms: [$message.created_unix_ms, $message.updated_unix_ms],
            notes: $notes,
        }
    };
    ($message:expr) => {
        $crate::api::neutron::views::common!($message, $message.notes.as_ref())
    };
}
pub(super) use common;

impl Common<'_> {
    /// Renders the standard attributes, merged with the type-specific ones.
    pub(super) fn render_with(&self, specific: Value) -> Value {
        let time = |unix_ms: i64| format!("{}Z", date(u64::try_from(unix_ms).unwrap_or_default()));
        let [created, updated] = self.times_unix_ms.map(time);
        let mut document = json!({
            "id": self.id,
            "tenant_id": self.project,
            "project_id": self.project,
            "description": self.description,
            "revision_number": self.version,
            "created_at": created,
            "updated_at": updated,
            "tags": tags(self.notes),
        });
        if let (Value::Object(document), Value::Object(mut specific)) = (&mut document, specific) {
            document.append(&mut specific);
        }
        document
    }
}

pub(super) fn tags(notes: Option<&Notes>) -> &[String] {
    notes.and_then(|notes| notes.tags.as_ref()).map(|tags| tags.tags.as_slice()).unwrap_or_default()
}

/// Returns an attribute that PrismNET stores for the client but does not interpret.
pub(super) fn note<'a>(notes: Option<&'a Notes>, name: &str) -> Option<&'a str> {
    let notes = notes.map(|notes| notes.others.as_slice()).unwrap_or_default();
    notes.iter().find(|note| note.name == name).map(|note| note.value.as_str())
}

pub(super) fn null_if_empty(text: &str) -> Value {
    if text.is_empty() { Value::Null } else { text.into() }
}

pub(super) fn routes(routes: &[Route]) -> Value {
    let route = |route: &Route| json!({ "destination": route.destination, "nexthop": route.next_hop });
    routes.iter().map(route).collect()
}
