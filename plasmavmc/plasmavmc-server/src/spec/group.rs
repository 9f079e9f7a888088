//! Validates requests for placement groups.

use std::collections::BTreeMap;

use plasmavmc_placement::{Domain, Rule};
use plasmavmc_proto::v1::{CreateGroupRequest, GroupPlace, GroupRule};

use super::{InvalidField, validate_required_name};
use crate::metadata::records::{GroupRecord, Stamp};

/// Builds a new group's record.
pub(crate) fn new_group(request: &CreateGroupRequest) -> Result<GroupRecord, InvalidField> {
    let rule = match GroupRule::try_from(request.rule) {
        Ok(GroupRule::Apart) => Rule::Apart,
        Ok(GroupRule::Together) => Rule::Together,
        Ok(GroupRule::Unspecified) => return Err(InvalidField::new("rule", "nothing", "APART or TOGETHER")),
        Err(_unknown) => return Err(InvalidField::new("rule", request.rule, "APART or TOGETHER")),
    };
    let domain = match GroupPlace::try_from(request.place) {
        Ok(GroupPlace::Unspecified | GroupPlace::Machine) => Domain::Machine,
        Ok(GroupPlace::Zone) => Domain::Zone,
        Err(_unknown) => return Err(InvalidField::new("place", request.place, "MACHINE or ZONE")),
    };
    Ok(GroupRecord {
        users: Vec::new(),
        name: validate_required_name(&request.name)?,
        rule,
        domain,
        is_soft: request.is_soft,
        members: BTreeMap::new(),
        stamp: Stamp::default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::error_message;

    #[test]
    fn group_requires_rule_and_defaults_to_node_domain() {
        let create = |rule: i32, place: i32| {
            new_group(&CreateGroupRequest {
                name: "web".to_owned(),
                rule,
                place,
                ..CreateGroupRequest::default()
            })
        };
        let record = create(GroupRule::Apart.into(), 0).unwrap();
        assert_eq!((record.rule, record.domain), (Rule::Apart, Domain::Machine));
        assert_eq!(create(GroupRule::Together.into(), GroupPlace::Zone.into()).unwrap().domain, Domain::Zone);
        assert_eq!(error_message(create(0, 0)), "rule: nothing is not accepted; accepted: APART or TOGETHER");
        assert!(error_message(create(1, 7)).starts_with("place: 7 "));
    }
}
