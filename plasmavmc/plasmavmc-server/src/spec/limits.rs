//! Validates requested quota limits.

use std::collections::{BTreeMap, HashMap};

use photon_records::Countable as _;

use super::{InvalidField, quoted};
use crate::{io_limits::IO_LIMIT_MAX, quota::Quota};

/// Parses quota names and returns each quota with its limit.
pub(crate) fn parse_limits(requested: &HashMap<String, u64>) -> Result<Vec<(Quota, u64)>, InvalidField> {
    let quotas = || Quota::ALL.into_iter().chain(Quota::IO_CAPS);
    let parse = |(name, limit): (&String, &u64)| {
        let quota = quotas().find(|quota| quota.name() == name);
        let accepted = || quotas().map(Quota::name).collect::<Vec<_>>().join(", ");
        let quota = quota.ok_or_else(|| InvalidField::new("limits", quoted(name), accepted()))?;
        let is_valid_cap = *limit == u64::MAX || (1..=u64::from(IO_LIMIT_MAX)).contains(limit);
        if Quota::IO_CAPS.contains(&quota) && !is_valid_cap {
            return Err(InvalidField::new(name, limit, format!("1 to {IO_LIMIT_MAX}, or unlimited")));
        }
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
