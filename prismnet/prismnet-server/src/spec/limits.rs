//! Quotas, as operators ask for them.

use photon_records::MetadataKind;
use prismnet_proto::v1::Limit;

use super::{Invalid, quoted};
use crate::{
    budget::{Budget, EXTERNAL_ADDRESS},
    metadata::keys::Kind,
    quota::resource,
};

/// The subject of a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limited {
    Count(Kind),
    Metadata(MetadataKind),
    Budget(&'static str),
}

/// How many there may be of which kinds.
pub(crate) fn limits(wanted: &[Limit]) -> Result<Vec<(Limited, u64)>, Invalid> {
    let mut known = Kind::ALL.map(|kind| (resource(kind), Limited::Count(kind))).to_vec();
    let budgets = Budget::ALL.map(Budget::name).into_iter().chain([EXTERNAL_ADDRESS]);
    known.extend(budgets.map(|name| (name, Limited::Budget(name))));
    known.extend(
        [MetadataKind::Records, MetadataKind::Bytes].map(|kind| (kind.name(), Limited::Metadata(kind))),
    );
    let read = |(index, Limit { resource: named, limit }): (usize, &Limit)| {
        let found = known.iter().find(|(name, _)| name == named);
        let accepted = || known.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        let unknown = || Invalid::new("resource", quoted(named), accepted()).within("limits", index);
        Ok::<_, Invalid>((found.ok_or_else(unknown)?.1, *limit))
    };
    wanted.iter().enumerate().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_called_as_in_neutron() {
        let limit = |resource: &str| Limit { resource: resource.to_owned(), limit: 7 };
        assert_eq!(limits(&[limit("floatingip")]).unwrap(), [(Limited::Count(Kind::FloatingIp), 7)]);
        let refused = limits(&[limit("port"), limit("trunk")]).unwrap_err().to_string();
        assert!(refused.starts_with(r#"limits[1].resource: "trunk" is not accepted; accepted: network, "#));
    }
}
