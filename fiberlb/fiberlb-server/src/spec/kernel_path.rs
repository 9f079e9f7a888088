//! Validates a listener's eligibility for balancing in the kernel.

use fiberlb_proto::v1;

use super::{InvalidField, Privileges};
use crate::metadata::records::{KernelPath, ListenerProtocol};

const FIELD: &str = "kernel_path";

/// Validates a listener's kernel balancing mode. The XDP program sees all of a node's packets, so only
/// operators may enable it.
pub(super) fn kernel_path(
    requested: i32,
    protocol: ListenerProtocol,
    current: Option<KernelPath>,
    privileges: Privileges<'_>,
) -> Result<Option<KernelPath>, InvalidField> {
    let (path, found) = match v1::KernelPath::try_from(requested) {
        Ok(v1::KernelPath::Unspecified) => return Ok(current),
        Ok(v1::KernelPath::None) => return Ok(None),
        Ok(v1::KernelPath::Nat) => (KernelPath::Nat, "NAT"),
        Ok(v1::KernelPath::Direct) => (KernelPath::Direct, "DIRECT"),
        Err(_unknown) => return Err(InvalidField::new(FIELD, requested, "NONE, NAT or DIRECT")),
    };
    if protocol.has_requests() {
        return Err(InvalidField::new(FIELD, found, "NONE, except on TCP and UDP listeners"));
    }
    if !privileges.is_operator && current != Some(path) {
        return Err(InvalidField::new(FIELD, found, "NONE; other values are for operators"));
    }
    Ok(Some(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enabling_requires_operator_and_l4_listener() {
        let none = i32::from(v1::KernelPath::None);
        let nat = i32::from(v1::KernelPath::Nat);
        let unknown = 77;
        let operator = Privileges { is_operator: true, reserved_ports: &[] };
        let member = Privileges { is_operator: false, reserved_ports: &[] };
        let tcp = ListenerProtocol::Tcp;
        let enabled = Some(KernelPath::Nat);
        assert_eq!(kernel_path(nat, tcp, None, operator), Ok(enabled));
        assert_eq!(kernel_path(0, tcp, enabled, member), Ok(enabled));
        assert_eq!(kernel_path(nat, tcp, enabled, member), Ok(enabled));
        assert_eq!(kernel_path(none, tcp, enabled, member), Ok(None));
        assert!(kernel_path(nat, tcp, None, member).is_err());
        assert!(kernel_path(nat, ListenerProtocol::Http, None, operator).is_err());
        assert!(kernel_path(unknown, tcp, None, operator).is_err());
    }
}
