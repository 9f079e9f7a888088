//! Validates quota requests.

use photon_records::MetadataKind;
use prismnet_proto::v1::Limit;

use super::{InvalidField, quoted};
use crate::{
    budget::{Budget, EXTERNAL_ADDRESS},
    metadata::keys::Kind,
    quota::resource_name,
};

/// The subject of a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LimitKind {
    Count(Kind),
    Metadata(MetadataKind),
    Budget(&'static str),
}

/// Parses limits and rejects unknown resource names.
pub(crate) fn limits(requested: &[Limit]) -> Result<Vec<(LimitKind, u64)>, InvalidField> {
    let mut resources = Kind::ALL.map(|kind| (resource_name(kind), LimitKind::Count(kind))).to_vec();
    let budgets = Budget::ALL.map(Budget::name).into_iter().chain([EXTERNAL_ADDRESS]);
    resources.extend(budgets.map(|name| (name, LimitKind::Budget(name))));
    resources.extend(
        [MetadataKind::Records, MetadataKind::Bytes].map(|kind| (kind.name(), LimitKind::Metadata(kind))),
    );
    let parse = |(index, Limit { resource: requested_name, limit }): (usize, &Limit)| {
        let entry = resources.iter().find(|(name, _)| name == requested_name);
        let accepted = || resources.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        let unknown =
            || InvalidField::new("resource", quoted(requested_name), accepted()).in_list("limits", index);
        let (_, limit_kind) = entry.ok_or_else(unknown)?;
        Ok::<_, InvalidField>((*limit_kind, *limit))
    };
    requested.iter().enumerate().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_names_match_neutron() {
        let limit = |resource: &str| Limit { resource: resource.to_owned(), limit: 7 };
        assert_eq!(limits(&[limit("floatingip")]).unwrap(), [(LimitKind::Count(Kind::FloatingIp), 7)]);
        let error = limits(&[limit("port"), limit("trunk")]).unwrap_err().to_string();
        assert!(error.starts_with(r#"limits[1].resource: "trunk" is not accepted; accepted: network, "#));
    }
}
