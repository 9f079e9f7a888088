//! An instance's sizes and interfaces.

use std::net::IpAddr;

use plasmavmc_proto::v1::InterfaceSpec;

use crate::size::parse_size;

const MIB: u64 = 1 << 20;
/// Disk sizes are rounded up to a multiple of this.
const SECTOR_BYTES: u64 = 512;

/// Parses a memory size into MiB.
pub fn memory(text: &str) -> Result<u32, &'static str> {
    let mib = size(text, 'M').and_then(|bytes| u32::try_from(bytes.div_ceil(MIB)).ok());
    mib.ok_or("expected a size such as 512M or 2G; a number alone is in MiB")
}

/// Parses a disk size into bytes, rounded up to whole sectors.
pub fn disk(text: &str) -> Result<u64, &'static str> {
    let bytes = size(text, 'G').and_then(|bytes| bytes.checked_next_multiple_of(SECTOR_BYTES));
    bytes.ok_or("expected a size such as 20G or 1.5TiB; a number alone is in GiB")
}

/// Parses a positive size into bytes. A bare number is in `default_unit`.
fn size(text: &str, default_unit: char) -> Option<u64> {
    let is_bare = text.chars().all(|character| character.is_ascii_digit() || character == '.');
    let size = if is_bare { parse_size(&format!("{text}{default_unit}")) } else { parse_size(text) };
    size.ok().filter(|bytes| *bytes > 0)
}

/// Parses `NETWORK[,address=ADDRESS][,group=GROUP]`.
pub fn interface(text: &str) -> Result<InterfaceSpec, &'static str> {
    let expected = "expected a network, followed by options for its port, such as shop or shop,address=10.0.0.5,group=web";
    let mut parts = text.split(',');
    let network = parts.next().filter(|network| !network.is_empty() && !network.contains('='));
    let network = network.ok_or(expected)?.to_owned();
    let mut interface = InterfaceSpec { network, ..InterfaceSpec::default() };
    for part in parts {
        match part.split_once('=') {
            Some(("address", address)) if address.parse::<IpAddr>().is_ok() => {
                address.clone_into(&mut interface.address);
            }
            Some(("mac", mac)) if !mac.is_empty() => mac.clone_into(&mut interface.mac_address),
            Some(("group", group)) if !group.is_empty() => interface.security_groups.push(group.to_owned()),
            _ => return Err(expected),
        }
    }
    Ok(interface)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_parses_address_and_groups() {
        let parsed = interface("shop,address=10.0.0.5,group=web,group=ssh").unwrap();
        assert_eq!((parsed.network.as_str(), parsed.address.as_str()), ("shop", "10.0.0.5"));
        assert_eq!(parsed.security_groups, ["web", "ssh"]);
        assert!(interface("shop").is_ok());
        for invalid in ["", "address=10.0.0.5", "shop,10.0.0.5", "shop,address=web", "shop,group=", "shop,"] {
            assert!(interface(invalid).is_err(), "{invalid}");
        }
    }
}
