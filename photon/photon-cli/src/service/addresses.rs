//! Networks and ranges of addresses as people type them.

use std::net::IpAddr;

/// The first and the last address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Range(pub(crate) IpAddr, pub(crate) IpAddr);

/// Two addresses, or a network, or a single address.
///
/// # Errors
/// When it is none of these.
pub(crate) fn range(text: &str) -> Result<Range, &'static str> {
    let range = if text.contains('/') {
        network(text)
    } else {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let addresses = first.trim().parse().ok().zip(last.trim().parse().ok());
        addresses.map(|(first, last)| Range(first, last))
    };
    range.ok_or("expected two addresses or a network, such as 10.0.0.200-10.0.0.220 or 192.0.2.0/28")
}

/// All addresses of a network, such as 192.0.2.0/28. `None`: it is none, or does not begin with its first address.
pub(crate) fn network(text: &str) -> Option<Range> {
    let (address, range) = around(text)?;
    (address == range.0).then_some(range)
}

/// The network that an address is in, such as 10.0.0.0/24 for 10.0.0.5/24. `None`: it is none.
pub(crate) fn network_around(text: &str) -> Option<String> {
    let (_, bits) = text.split_once('/')?;
    around(text).map(|(_, Range(first, _))| format!("{first}/{bits}"))
}

/// An address with the length of its prefix, and all addresses that have this prefix.
fn around(text: &str) -> Option<(IpAddr, Range)> {
    let (address, bits) = text.split_once('/')?;
    let (address, bits): (IpAddr, u32) = (address.parse().ok()?, bits.parse().ok()?);
    let range = match address {
        IpAddr::V4(own) if bits <= 32 => {
            let (own, others) = (own.to_bits(), u32::MAX.checked_shr(bits).unwrap_or_default());
            Range(IpAddr::V4((own & !others).into()), IpAddr::V4((own | others).into()))
        }
        IpAddr::V6(own) if bits <= 128 => {
            let (own, others) = (own.to_bits(), u128::MAX.checked_shr(bits).unwrap_or_default());
            Range(IpAddr::V6((own & !others).into()), IpAddr::V6((own | others).into()))
        }
        _ => return None,
    };
    Some((address, range))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_is_found_around_an_address() {
        for (address, network) in [
            ("10.0.1.5/24", Some("10.0.1.0/24")),
            ("10.0.1.5/0", Some("0.0.0.0/0")),
            ("fd00:1::9/64", Some("fd00:1::/64")),
            ("10.0.1.5/33", None),
            ("10.0.1.5", None),
        ] {
            assert_eq!(network_around(address).as_deref(), network, "{address}");
        }
    }

    #[test]
    fn range_is_one_address_or_two_or_a_network() {
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        assert_eq!(range("10.0.0.5"), Ok(Range(address("10.0.0.5"), address("10.0.0.5"))));
        assert_eq!(range("fd00::1-fd00::9"), Ok(Range(address("fd00::1"), address("fd00::9"))));
        assert_eq!(range("192.0.2.16/28"), Ok(Range(address("192.0.2.16"), address("192.0.2.31"))));
        assert_eq!(range("192.0.2.1/32"), Ok(Range(address("192.0.2.1"), address("192.0.2.1"))));
        assert_eq!(range("fd00::/120"), Ok(Range(address("fd00::"), address("fd00::ff"))));
        for wrong in ["", "10.0.0.5-", "10.0.0.5-9", "10.0.0.1/24", "10.0.0.0/33", "10.0.0.0/24-10.0.0.9"] {
            assert!(range(wrong).is_err(), "{wrong}");
        }
    }
}
