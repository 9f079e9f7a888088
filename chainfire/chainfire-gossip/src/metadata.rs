//! Node metadata, small enough to share a packet with other gossip.

use std::net::SocketAddr;

use bytes::BufMut as _;

use crate::wire::{Malformed, Reader, put_addr, put_text};

/// Maximum encoded size of a node's metadata.
pub const METADATA_BYTES_MAX: usize = 512;
/// Maximum length of a node, zone or service name.
const NAME_BYTES_MAX: usize = 63;
const ADDRESSES_MAX: usize = 4;
const SERVICES_MAX: usize = 32;

/// The metadata that a node advertises. Validated on construction and when received from a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    name: String,
    zone: String,
    addresses: Vec<SocketAddr>,
    services: Vec<String>,
}

/// Metadata that is invalid or too large for a packet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetadataError {
    /// A name is empty or too long. Only the zone may be empty.
    #[error("{what} {value:?} must have 1 to {NAME_BYTES_MAX} bytes")]
    Name {
        /// The kind of name: node name, zone or service.
        what: &'static str,
        /// The rejected name.
        value: String,
    },
    /// A list that is too long.
    #[error("{count} {what}, at most {max} can be advertised")]
    TooMany {
        /// The name of the list: addresses or services.
        what: &'static str,
        /// The number of entries.
        count: usize,
        /// The maximum number of entries.
        max: usize,
    },
    /// The encoded metadata exceeds [`METADATA_BYTES_MAX`].
    #[error("metadata of {bytes} bytes, at most {METADATA_BYTES_MAX} fit into a packet")]
    TooLarge {
        /// The encoded size.
        bytes: usize,
    },
}

impl Metadata {
    /// Creates validated metadata.
    ///
    /// # Errors
    /// If a name is empty or over 63 bytes, there are more than 4 addresses or 32 services, or the encoded
    /// size exceeds [`METADATA_BYTES_MAX`].
    pub fn new(
        name: impl Into<String>,
        zone: impl Into<String>,
        addresses: Vec<SocketAddr>,
        services: Vec<String>,
    ) -> Result<Self, MetadataError> {
        let metadata = Self { name: name.into(), zone: zone.into(), addresses, services };
        metadata.check()?;
        Ok(metadata)
    }

    /// The node's human-readable name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The node's zone, or empty if unspecified.
    pub fn zone(&self) -> &str {
        &self.zone
    }

    /// The addresses of the node's services.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The services that run on the node.
    pub fn services(&self) -> &[String] {
        &self.services
    }

    fn check(&self) -> Result<(), MetadataError> {
        check_name("node name", &self.name)?;
        if !self.zone.is_empty() {
            check_name("zone", &self.zone)?;
        }
        check_count("addresses", self.addresses.len(), ADDRESSES_MAX)?;
        check_count("services", self.services.len(), SERVICES_MAX)?;
        self.services.iter().try_for_each(|service| check_name("service", service))?;
        let bytes = self.encoded().len();
        if bytes > METADATA_BYTES_MAX {
            return Err(MetadataError::TooLarge { bytes });
        }
        Ok(())
    }

    pub(crate) fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        put_text(&mut out, &self.name);
        put_text(&mut out, &self.zone);
        out.put_u8(u8::try_from(self.addresses.len()).unwrap_or(u8::MAX));
        self.addresses.iter().for_each(|addr| put_addr(&mut out, *addr));
        out.put_u8(u8::try_from(self.services.len()).unwrap_or(u8::MAX));
        self.services.iter().for_each(|service| put_text(&mut out, service));
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        let name = reader.text()?.to_owned();
        let zone = reader.text()?.to_owned();
        let addresses = (0..reader.u8()?).map(|_| reader.addr()).collect::<Result<_, _>>()?;
        let services =
            (0..reader.u8()?).map(|_| reader.text().map(str::to_owned)).collect::<Result<_, _>>()?;
        reader.end()?;
        Self::new(name, zone, addresses, services).map_err(|_invalid| Malformed)
    }
}

fn check_name(what: &'static str, value: &str) -> Result<(), MetadataError> {
    if (1..=NAME_BYTES_MAX).contains(&value.len()) {
        return Ok(());
    }
    Err(MetadataError::Name { what, value: value.to_owned() })
}

fn check_count(what: &'static str, count: usize, max: usize) -> Result<(), MetadataError> {
    if count <= max { Ok(()) } else { Err(MetadataError::TooMany { what, count, max }) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn metadata() -> impl Strategy<Value = Metadata> {
        let addr =
            any::<std::net::IpAddr>().prop_flat_map(|ip| any::<u16>().prop_map(move |p| (ip, p).into()));
        let addresses = proptest::collection::vec(addr, 0..=ADDRESSES_MAX);
        let services = proptest::collection::vec("[a-z]{1,10}", 0..=SERVICES_MAX);
        ("[a-z]{1,63}", "[a-z]{0,20}", addresses, services)
            .prop_filter_map("too large", |(name, zone, addresses, services)| {
                Metadata::new(name, zone, addresses, services).ok()
            })
    }

    proptest! {
        #[test]
        fn metadata_round_trips(metadata in metadata()) {
            prop_assert_eq!(Metadata::decode(&metadata.encoded()), Ok(metadata));
        }

        #[test]
        fn decodable_bytes_reencode_identically(bytes in proptest::collection::vec(any::<u8>(), 0..700)) {
            if let Ok(metadata) = Metadata::decode(&bytes) {
                prop_assert_eq!(metadata.encoded(), bytes);
            }
        }
    }

    #[test]
    fn oversized_name_and_metadata_are_rejected() {
        let long = "n".repeat(64);
        let error = Metadata::new(long, "", vec![], vec![]).unwrap_err();
        assert!(matches!(error, MetadataError::Name { what: "node name", .. }));
        let services = vec!["s".repeat(40); 20];
        let error = Metadata::new("n", "", vec![], services).unwrap_err();
        assert_eq!(error, MetadataError::TooLarge { bytes: 2 + 1 + 1 + 1 + 20 * 41 });
    }
}
