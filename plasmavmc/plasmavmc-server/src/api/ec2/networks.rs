//! Subnets, security groups and the VPC, to look them up. Each has its name as the tag `Name`.

use std::collections::HashMap;

use photon_runtime::Action;
use tonic::Status;

use super::{
    Call,
    fault::{Code, Fault},
    ids,
    instance_view::InstanceView,
    lists::{Filters, Resource, Selection},
    tags,
    xml::Xml,
    zones,
};

#[derive(Default)]
struct Subnet {
    id: String,
    vpc: String,
    cidr: String,
    tags: HashMap<String, String>,
}

#[derive(Default)]
struct SecurityGroup {
    id: String,
    vpc: String,
    description: String,
    tags: HashMap<String, String>,
}

/// The id of a project's only VPC.
pub(super) fn vpc(project: &str) -> String {
    format!("vpc-{}", project.replace('-', ""))
}

impl Resource for Subnet {
    const ID: &'static str = ids::NETWORK;
    const KIND: &'static str = "subnet";
    const MISSING: Code = Code::NoSubnet;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        self.tags.get("Name").map_or("", String::as_str)
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "vpc-id" => self.vpc.clone(),
            "subnet-id" => ids::shown(Self::ID, &self.id),
            "cidr-block" | "cidrBlock" => self.cidr.clone(),
            "default-for-az" | "defaultForAz" => (self.name() == "default").to_string(),
            "state" => "available".to_owned(),
            _ => return None,
        }])
    }

    async fn all(call: &Call) -> Result<Vec<Self>, Fault> {
        let networks = call.api().networks.usable(call.project()).await?.into_iter();
        Ok(networks
            .map(|(network, ranges)| Self {
                id: network.id,
                vpc: vpc(call.project()),
                cidr: ranges.into_iter().find(|range| !range.contains(':')).unwrap_or_default(),
                tags: [("Name".to_owned(), network.name)].into(),
            })
            .collect())
    }
}

impl Resource for SecurityGroup {
    const ID: &'static str = ids::SECURITY_GROUP;
    const KIND: &'static str = "security-group";
    const MISSING: Code = Code::NoGroup;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        self.tags.get("Name").map_or("", String::as_str)
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "vpc-id" => self.vpc.clone(),
            "group-id" => ids::shown(Self::ID, &self.id),
            "group-name" => self.name().to_owned(),
            "description" => self.description.clone(),
            _ => return None,
        }])
    }

    async fn all(call: &Call) -> Result<Vec<Self>, Fault> {
        let groups = call.api().networks.security_groups(call.project()).await?.into_iter();
        Ok(groups
            .map(|group| Self {
                id: group.id,
                vpc: vpc(call.project()),
                description: group.description,
                tags: [("Name".to_owned(), group.name)].into(),
            })
            .collect())
    }
}

pub(super) async fn subnets(mut call: Call) -> Result<Xml, Fault> {
    let wanted = Selection::read(&mut call.form, "SubnetId")?;
    call.begin(Action::Read)?;
    let (found, next) = wanted.of(Subnet::all(&call).await?)?;
    let shown = found.iter().map(|subnet| {
        Xml::default()
            .text("subnetId", ids::shown(ids::NETWORK, &subnet.id))
            .text("vpcId", &subnet.vpc)
            .text("state", "available")
            .said("cidrBlock", &subnet.cidr)
            .text("availabilityZone", zones::called(""))
            .text("defaultForAz", subnet.name() == "default")
            .text("mapPublicIpOnLaunch", false)
            .list("tagSet", tags::shown(&subnet.tags))
    });
    Ok(Xml::default().list("subnetSet", shown).said("nextToken", &next))
}

pub(super) async fn security_groups(mut call: Call) -> Result<Xml, Fault> {
    let wanted = Selection::read(&mut call.form, "GroupId")?.and(call.form.texts("GroupName")?);
    call.begin(Action::Read)?;
    let (found, next) = wanted.of(SecurityGroup::all(&call).await?)?;
    let shown = found.iter().map(|group| {
        Xml::default()
            .text("groupId", ids::shown(ids::SECURITY_GROUP, &group.id))
            .text("groupName", group.name())
            .text("vpcId", &group.vpc)
            .text("groupDescription", &group.description)
            .text("ownerId", call.account(call.project()))
            .list("tagSet", tags::shown(&group.tags))
    });
    Ok(Xml::default().list("securityGroupInfo", shown).said("nextToken", &next))
}

pub(super) async fn vpcs(mut call: Call) -> Result<Xml, Fault> {
    let (named, filters, own) =
        (call.form.texts("VpcId")?, Filters::read(&mut call.form)?, vpc(call.project()));
    call.form.text("MaxResults");
    call.begin(Action::Read)?;
    if let Some(other) = named.iter().find(|named| **named != own) {
        return Err(Fault::new(Code::NoVpc, format!("There is no VPC {other:?} in the project")));
    }
    let values = |id: &String, filter: &str| match filter {
        "vpc-id" => Some(vec![id.clone()]),
        "is-default" | "isDefault" => Some(vec!["true".to_owned()]),
        "state" => Some(vec!["available".to_owned()]),
        _ => None,
    };
    let shown = |id| {
        Xml::default()
            .text("vpcId", id)
            .text("state", "available")
            .text("isDefault", true)
            .text("instanceTenancy", "default")
    };
    Ok(Xml::default().list("vpcSet", filters.keep(vec![own], &String::new(), values)?.into_iter().map(shown)))
}

/// Adds the security groups of their first interfaces to instances.
pub(super) async fn add_groups(call: &Call, instances: &mut [InstanceView]) -> Result<(), Status> {
    if instances.iter().all(|known| known.instance.interfaces.is_empty()) {
        return Ok(());
    }
    let networks = &call.api().networks;
    let (groups, mut ports) =
        tokio::try_join!(networks.security_groups(call.project()), networks.port_groups(call.project()))?;
    let names: HashMap<_, _> = groups.into_iter().map(|group| (group.id, group.name)).collect();
    let shown = |id: String| {
        Xml::default()
            .text("groupId", ids::shown(ids::SECURITY_GROUP, &id))
            .said("groupName", names.get(&id).map_or("", String::as_str))
    };
    for known in instances {
        known.groups = known
            .instance
            .interfaces
            .first()
            .and_then(|nic| ports.remove(&nic.port_id))
            .into_iter()
            .flatten()
            .map(shown)
            .collect();
    }
    Ok(())
}
