//! Quotas, as operators ask for them.

use std::collections::{BTreeMap, HashMap};

use photon_records::Countable as _;

use super::{Invalid, quoted};
use crate::quota::Quota;

/// How much there may be of what.
pub(crate) fn limits(wanted: &HashMap<String, u64>) -> Result<Vec<(Quota, u64)>, Invalid> {
    let read = |(named, limit): (&String, &u64)| {
        let quota = Quota::ALL.into_iter().find(|quota| quota.name() == named);
        let accepted = || Quota::ALL.map(Quota::name).join(", ");
        let quota = quota.ok_or_else(|| Invalid::new("limits", quoted(named), accepted()))?;
        Ok((quota, *limit))
    };
    // The same request gets the same answer.
    wanted.iter().collect::<BTreeMap<_, _>>().into_iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::refusal;

    #[test]
    fn refusal_tells_what_there_is() {
        let limit = |name: &str| HashMap::from([(name.to_owned(), 7)]);
        assert_eq!(limits(&limit("volume_gib")).unwrap(), [(Quota::VolumeGib, 7)]);
        let refused = refusal(limits(&limit("disks")));
        assert!(refused.starts_with(r#"limits: "disks" is not accepted; accepted: instances, cpus, "#));
    }
}
