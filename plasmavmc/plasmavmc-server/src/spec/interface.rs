//! Validates requested network interfaces. PrismNET does its own validation of the ports.

use std::net::IpAddr;

use plasmavmc_proto::v1::InterfaceSpec;

use super::{InvalidField, quoted, validate_len};

pub(crate) const INTERFACES_MAX: usize = 8;

/// Checks the number of interfaces and that their fields are consistent.
pub(super) fn validate_interfaces(
    specs: &[InterfaceSpec],
    has_no_interface: bool,
) -> Result<(), InvalidField> {
    if has_no_interface && !specs.is_empty() {
        return Err(InvalidField::new("has_no_interface", true, "false, as there are interfaces"));
    }
    let mut specs = validate_len("interfaces", specs, INTERFACES_MAX)?.iter().enumerate();
    specs.try_for_each(|(index, spec)| {
        validate_interface(spec).map_err(|invalid| invalid.in_list("interfaces", index))
    })
}

pub(crate) fn validate_interface(spec: &InterfaceSpec) -> Result<(), InvalidField> {
    let InterfaceSpec { network, port, address, security_groups, mac_address } = spec;
    let describes_new_port =
        !network.is_empty() || !address.is_empty() || !security_groups.is_empty() || !mac_address.is_empty();
    if describes_new_port && !port.is_empty() {
        let accepted = "only a port, which already determines the network, addresses and security groups";
        return Err(InvalidField::new("port", quoted(port), accepted));
    }
    match address.parse::<IpAddr>() {
        Err(_error) if !address.is_empty() => {
            Err(InvalidField::new("address", quoted(address), "an IP address, such as 10.0.0.5"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::error_message;

    #[test]
    fn rejects_conflicting_malformed_and_excess_interfaces() {
        let new = InterfaceSpec { address: "10.0.0.5".to_owned(), ..InterfaceSpec::default() };
        let port = InterfaceSpec { port: "web".to_owned(), ..InterfaceSpec::default() };
        validate_interfaces(&[new.clone(), port.clone()], false).unwrap();
        let both = InterfaceSpec { port: "web".to_owned(), ..new.clone() };
        assert!(
            error_message(validate_interfaces(&[port, both], false))
                .starts_with(r#"interfaces[1].port: "web" "#)
        );
        let malformed = InterfaceSpec { address: "10.0.0.0/8".to_owned(), ..new.clone() };
        assert!(
            error_message(validate_interfaces(&[malformed], false)).starts_with("interfaces[0].address: ")
        );
        assert!(error_message(validate_interfaces(&[new], true)).starts_with("has_no_interface: true "));
        assert!(
            error_message(validate_interfaces(&[(); 9].map(|()| InterfaceSpec::default()), false))
                .contains("at most 8")
        );
    }
}
