//! Members that follow an instance by its ID, and stay in their pool while the instance is gone.
//!
//! A broken member remains a member record, so quotas and deletions count it on nodes of every release. Its key
//! has a placeholder from the discard-only block (RFC 6666) in place of an address. It is stored as disabled, so
//! that a node of release 0.4 neither checks it nor sends traffic to it.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{networks::GuestRecord, records::MemberRecord};

const DISCARD_PREFIX: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 0);

/// The resource that a member with a network port was added as.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Origin {
    Port,
    Instance(InstanceRecord),
}

/// The instance whose first port a member follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InstanceRecord {
    pub(crate) id: Uuid,
    pub(crate) name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) breakage: Option<Breakage>,
}

/// The state of a member whose instance has no address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Breakage {
    pub(crate) cause: Cause,
    /// The user's setting, which applies again when the member heals.
    pub(crate) is_enabled: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    Deleted,
    NoPort,
}

impl InstanceRecord {
    /// The address in the key of a broken member.
    pub(crate) fn placeholder(&self, port: u16) -> SocketAddr {
        let (_, random_bits) = self.id.as_u64_pair();
        let address = Ipv6Addr::from_bits(DISCARD_PREFIX.to_bits() | u128::from(random_bits));
        SocketAddr::new(address.into(), port)
    }
}

impl MemberRecord {
    pub(crate) fn instance(&self) -> Option<&InstanceRecord> {
        match &self.origin {
            Some(Origin::Instance(instance)) => Some(instance),
            Some(Origin::Port) | None => None,
        }
    }

    fn breakage(&self) -> Option<Breakage> {
        self.instance()?.breakage
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.breakage().is_some()
    }

    /// Explains why the member is broken, if it is.
    pub(crate) fn broken_reason(&self) -> Option<String> {
        let name = &self.instance()?.name;
        Some(match self.breakage()?.cause {
            Cause::Deleted => format!("instance {name} has been deleted"),
            Cause::NoPort => format!("instance {name} has no port that the pool can use"),
        })
    }

    /// Names the member with the key `address` as commands do.
    pub(crate) fn label(&self, address: SocketAddr) -> String {
        match self.instance().filter(|_| self.is_broken()) {
            Some(instance) => format!("instance:{}:{}", instance.name, address.port()),
            None => address.to_string(),
        }
    }

    /// The address that the API shows for the member with the key `address`.
    pub(crate) fn visible_address(&self, address: SocketAddr) -> IpAddr {
        if self.is_broken() { Ipv4Addr::UNSPECIFIED.into() } else { address.ip() }
    }

    /// Whether the user has enabled the member, even if it is broken.
    pub(crate) fn admin_state_up(&self) -> bool {
        self.breakage().map_or(self.is_enabled, |breakage| breakage.is_enabled)
    }

    pub(crate) fn set_admin_state_up(&mut self, is_enabled: bool) {
        match &mut self.origin {
            Some(Origin::Instance(InstanceRecord { breakage: Some(breakage), .. })) => {
                breakage.is_enabled = is_enabled;
            }
            _ => self.is_enabled = is_enabled,
        }
    }

    /// Returns this member as a working member of `instance`.
    pub(crate) fn attached(&self, instance: InstanceRecord, guest: GuestRecord) -> Self {
        let origin = Some(Origin::Instance(InstanceRecord { breakage: None, ..instance }));
        Self { origin, guest: Some(guest), is_enabled: self.admin_state_up(), ..self.clone() }
    }

    /// Returns this member as a broken member of `instance`.
    pub(crate) fn broken(&self, instance: InstanceRecord, cause: Cause) -> Self {
        let breakage = Some(Breakage { cause, is_enabled: self.admin_state_up() });
        let origin = Some(Origin::Instance(InstanceRecord { breakage, ..instance }));
        Self { origin, guest: None, is_enabled: false, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use crate::plan::examples;

    #[test]
    fn broken_member_is_disabled_for_earlier_releases() {
        let (address, member) = examples::broken_member();

        let stored = serde_json::to_value(&member).unwrap();

        assert_eq!(address.to_string(), "[100::7]:80");
        assert_eq!(stored["is_enabled"], false);
        assert_eq!(
            stored["origin"],
            serde_json::json!({ "instance": {
                "id": "00000000-0000-0000-0000-000000000007",
                "name": "web",
                "breakage": { "cause": "deleted", "is_enabled": true },
            }})
        );
    }
}
