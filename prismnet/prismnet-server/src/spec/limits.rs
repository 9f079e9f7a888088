//! Quotas, as operators ask for them.

use prismnet_proto::v1::Limit;

use super::{Invalid, quoted};
use crate::{metadata::keys::Kind, quota::resource};

/// How many there may be of which kinds.
pub(crate) fn limits(wanted: &[Limit]) -> Result<Vec<(Kind, u64)>, Invalid> {
    let read = |(index, Limit { resource: named, limit }): (usize, &Limit)| {
        let kind = Kind::ALL.into_iter().find(|kind| resource(*kind) == named);
        let accepted = || Kind::ALL.map(resource).join(", ");
        let unknown = || Invalid::new("resource", quoted(named), accepted()).within("limits", index);
        Ok::<_, Invalid>((kind.ok_or_else(unknown)?, *limit))
    };
    wanted.iter().enumerate().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_called_as_in_neutron() {
        let limit = |resource: &str| Limit { resource: resource.to_owned(), limit: 7 };
        assert_eq!(limits(&[limit("floatingip")]).unwrap(), [(Kind::FloatingIp, 7)]);
        let refused = limits(&[limit("port"), limit("trunk")]).unwrap_err().to_string();
        assert!(refused.starts_with(r#"limits[1].resource: "trunk" is not accepted; accepted: network, "#));
    }
}
