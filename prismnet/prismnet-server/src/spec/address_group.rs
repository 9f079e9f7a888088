//! Validates address group requests.

use std::collections::BTreeSet;

use ipnet::IpNet;
use prismnet_proto::v1::AddressGroupSpec;

use super::{InvalidField, parse_prefix, updated_name, updated_text};
use crate::metadata::records::{AddressGroupRecord, Stamp};

/// Chosen so that a group always fits in one record.
const ADDRESSES_MAX: usize = 20_000;

/// Applies `spec` to an existing or new address group.
pub(crate) fn address_group(
    spec: &AddressGroupSpec,
    current: Option<AddressGroupRecord>,
) -> Result<AddressGroupRecord, InvalidField> {
    let current = current.unwrap_or_else(|| AddressGroupRecord {
        name: String::new(),
        description: String::new(),
        prefixes: BTreeSet::new(),
        stamp: Stamp::default(),
    });
    let mut prefixes = match &spec.addresses {
        Some(requested) => parse_prefixes("addresses", &requested.addresses)?,
        None => current.prefixes,
    };
    prefixes.extend(parse_prefixes("added_addresses", &spec.added_addresses)?);
    for removed in parse_prefixes("removed_addresses", &spec.removed_addresses)? {
        if !prefixes.remove(&removed) {
            return Err(InvalidField::new("removed_addresses", removed, "addresses that are in the group"));
        }
    }
    if prefixes.len() > ADDRESSES_MAX {
        let found = format!("a group of {}", prefixes.len());
        return Err(InvalidField::new("addresses", found, format!("at most {ADDRESSES_MAX}")));
    }
    Ok(AddressGroupRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        prefixes,
        stamp: current.stamp,
    })
}

fn parse_prefixes(field: &str, texts: &[String]) -> Result<BTreeSet<IpNet>, InvalidField> {
    texts.iter().map(|text| parse_prefix(field, text)).collect()
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::Addresses;

    use super::*;

    #[test]
    fn addresses_are_replaced_added_and_removed() {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let render = |record: &AddressGroupRecord| {
            record.prefixes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        let addresses = Addresses { addresses: texts(&["10.0.0.5", "10.1.2.3/16"]) };
        let spec = AddressGroupSpec { addresses: Some(addresses), ..AddressGroupSpec::default() };
        let created = address_group(&spec, None).unwrap();
        assert_eq!(render(&created), "10.0.0.5/32 10.1.0.0/16");
        let spec = AddressGroupSpec {
            added_addresses: texts(&["fd00::/64"]),
            removed_addresses: texts(&["10.0.0.5"]),
            ..AddressGroupSpec::default()
        };
        let updated = address_group(&spec, Some(created)).unwrap();
        assert_eq!(render(&updated), "10.1.0.0/16 fd00::/64");
        let error = address_group(&spec, Some(updated)).unwrap_err().to_string();
        assert!(error.starts_with("removed_addresses: 10.0.0.5/32"), "{error}");
    }
}
