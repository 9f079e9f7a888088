//! Explains an address that a LAN guest uses but may not, for a port's status and for `why`. Pure.

use std::net::IpAddr;

use photon_runtime::advice::{Fix, FixKind};
use uuid::Uuid;

use crate::{
    metadata::records::{PortRecord, RefusalCause, RefusalRecord},
    status::NodeStatuses,
};

/// Returns the refusal that a port's node reports, unless the port has changed to permit the address.
pub(crate) fn find(id: Uuid, port: &PortRecord, nodes: &NodeStatuses) -> Option<RefusalRecord> {
    let refusal = *nodes.get(&port.binding.as_ref()?.machine)?.refusals.get(&id)?;
    let is_permitted = port.allows(refusal.address) || !port.is_guarded;
    (refusal.cause == RefusalCause::Reserved || !is_permitted).then_some(refusal)
}

/// Returns the reason, and the fix if a command is one. The address's holder may be in another project, so it
/// is not named.
pub(crate) fn explain(refusal: RefusalRecord, name: &str, port: &PortRecord) -> (String, Option<Fix>) {
    let address = refusal.address;
    let (cause, fix) = match refusal.cause {
        RefusalCause::NotAllowed => {
            ("is neither its lease nor allowed by an operator", Some(allow_address(name, port, address)))
        }
        RefusalCause::Taken => (
            "another guest or device has; stop that one and reserve the address in the router, or give this \
             guest another",
            None,
        ),
        RefusalCause::Reserved => (
            "belongs to a node, router or load balancer of the cloud; give the guest another address, and keep \
             this one out of the DHCP range",
            None,
        ),
    };
    (format!("the guest at port {name} is refused the address {address}, which {cause}"), fix)
}

/// `--allow-address` replaces the whole list, so the fix repeats the existing pairs.
pub(crate) fn allow_address(name: &str, port: &PortRecord, address: IpAddr) -> Fix {
    let pairs = port.pairs.iter().map(|pair| match pair.mac {
        Some(mac) => format!("{}={mac}", pair.prefix),
        None => pair.prefix.to_string(),
    });
    let allowed = pairs.chain([address.to_string()]).collect::<Vec<_>>().join(",");
    FixKind::AllowAddresses.fix().with("port", name).with("pairs", allowed)
}
