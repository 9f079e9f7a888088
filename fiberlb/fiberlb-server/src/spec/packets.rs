//! Validates a listener's eligibility for balancing in the kernel.

use fiberlb_proto::v1;

use super::{Invalid, Reach};
use crate::metadata::records::{KernelPath, ListenerProtocol};

const FIELD: &str = "kernel_path";

/// How the kernel balances a listener's packets. The program for that sees all packets of a machine, so only operators have it run.
pub(super) fn kernel_path(
    wanted: i32,
    protocol: ListenerProtocol,
    before: Option<KernelPath>,
    reach: Reach<'_>,
) -> Result<Option<KernelPath>, Invalid> {
    let (path, found) = match v1::KernelPath::try_from(wanted) {
        Ok(v1::KernelPath::Unspecified) => return Ok(before),
        Ok(v1::KernelPath::None) => return Ok(None),
        Ok(v1::KernelPath::Nat) => (KernelPath::Nat, "NAT"),
        Ok(v1::KernelPath::Direct) => (KernelPath::Direct, "DIRECT"),
        Err(_unknown) => return Err(Invalid::new(FIELD, wanted, "NONE, NAT or DIRECT")),
    };
    if protocol.has_requests() {
        return Err(Invalid::new(FIELD, found, "NONE, except on TCP and UDP listeners"));
    }
    if !reach.is_operator && before != Some(path) {
        return Err(Invalid::new(FIELD, found, "NONE; other values are for operators"));
    }
    Ok(Some(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_choose_it_for_tcp_and_udp() {
        let [none, nat, unknown] = [v1::KernelPath::None.into(), v1::KernelPath::Nat.into(), 77];
        let [operator, member] = [true, false].map(|is_operator| Reach { is_operator, reserved: &[] });
        let (tcp, known) = (ListenerProtocol::Tcp, Some(KernelPath::Nat));
        assert_eq!(kernel_path(nat, tcp, None, operator), Ok(known));
        assert_eq!(kernel_path(0, tcp, known, member), Ok(known));
        assert_eq!(kernel_path(nat, tcp, known, member), Ok(known));
        assert_eq!(kernel_path(none, tcp, known, member), Ok(None));
        assert!(kernel_path(nat, tcp, None, member).is_err());
        assert!(kernel_path(nat, ListenerProtocol::Http, None, operator).is_err());
        assert!(kernel_path(unknown, tcp, None, operator).is_err());
    }
}
