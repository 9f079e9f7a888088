//! Validates requested quota limits.

use std::collections::{BTreeMap, HashMap};

use photon_records::Countable as _;

use super::{InvalidField, quoted};
use crate::quota::Quota;

/// Parses quota names and returns each quota with its limit.
pub(crate) fn parse_limits(requested: &HashMap<String, u64>) -> Result<Vec<(Quota, u64)>, InvalidField> {
    let parse = |(name, limit): (&String, &u64)| {
        let quota = Quota::ALL.into_iter().find(|quota| quota.name() == name);
        let accepted = || Quota::ALL.map(Quota::name).join(", ");
        let quota = quota.ok_or_else(|| InvalidField::new("limits", quoted(name), accepted()))?;
        Ok((quota, *limit))
    };
    // Sort the names, so that the result and any error are deterministic.
    requested.iter().collect::<BTreeMap<_, _>>().into_iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::error_message;

    #[test]
    fn unknown_quota_error_lists_valid_names() {
        let limit = |name: &str| HashMap::from([(name.to_owned(), 7)]);
        assert_eq!(parse_limits(&limit("volume_gib")).unwrap(), [(Quota::VolumeGib, 7)]);
        let message = error_message(parse_limits(&limit("disks")));
        assert!(message.starts_with(r#"limits: "disks" is not accepted; accepted: instances, cpus, "#));
    }
}
