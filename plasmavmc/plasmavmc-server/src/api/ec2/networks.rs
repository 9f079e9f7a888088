//! Read-only EC2 views of subnets, security groups and the VPC. Names are exposed as the `Name` tag.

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
pub(super) fn vpc_id(project: &str) -> String {
    format!("vpc-{}", project.replace('-', ""))
}

impl Resource for Subnet {
    const ID_PREFIX: &'static str = ids::NETWORK;
    const KIND: &'static str = "subnet";
    const NOT_FOUND: Code = Code::NoSubnet;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        self.tags.get("Name").map_or("", String::as_str)
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn filter_values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "vpc-id" => self.vpc.clone(),
            "subnet-id" => ids::to_ec2(Self::ID_PREFIX, &self.id),
            "cidr-block" | "cidrBlock" => self.cidr.clone(),
            "default-for-az" | "defaultForAz" => (self.name() == "default").to_string(),
            "state" => "available".to_owned(),
            _ => return None,
        }])
    }

    async fn list_all(call: &Call) -> Result<Vec<Self>, Fault> {
        let networks = call.api().networks.usable_networks(call.project()).await?.into_iter();
        Ok(networks
            .map(|(network, ranges)| Self {
                id: network.id,
                vpc: vpc_id(call.project()),
                cidr: ranges.into_iter().find(|range| !range.contains(':')).unwrap_or_default(),
                tags: [("Name".to_owned(), network.name)].into(),
            })
            .collect())
    }
}

impl Resource for SecurityGroup {
    const ID_PREFIX: &'static str = ids::SECURITY_GROUP;
    const KIND: &'static str = "security-group";
    const NOT_FOUND: Code = Code::NoGroup;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        self.tags.get("Name").map_or("", String::as_str)
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn filter_values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "vpc-id" => self.vpc.clone(),
            "group-id" => ids::to_ec2(Self::ID_PREFIX, &self.id),
            "group-name" => self.name().to_owned(),
            "description" => self.description.clone(),
            _ => return None,
        }])
    }

    async fn list_all(call: &Call) -> Result<Vec<Self>, Fault> {
        let groups = call.api().networks.security_groups(call.project()).await?.into_iter();
        Ok(groups
            .map(|group| Self {
                id: group.id,
                vpc: vpc_id(call.project()),
                description: group.description,
                tags: [("Name".to_owned(), group.name)].into(),
            })
            .collect())
    }
}

pub(super) async fn subnets(mut call: Call) -> Result<Xml, Fault> {
    let selection = Selection::parse(&mut call.form, "SubnetId")?;
    call.validate_and_authorize(Action::Read)?;
    let (page, next_token) = selection.select(Subnet::list_all(&call).await?)?;
    let items = page.iter().map(|subnet| {
        Xml::default()
            .text("subnetId", ids::to_ec2(ids::NETWORK, &subnet.id))
            .text("vpcId", &subnet.vpc)
            .text("state", "available")
            .optional_text("cidrBlock", &subnet.cidr)
            .text("availabilityZone", zones::ec2_name(""))
            .text("defaultForAz", subnet.name() == "default")
            .text("mapPublicIpOnLaunch", false)
            .list("tagSet", tags::to_xml(&subnet.tags))
    });
    Ok(Xml::default().list("subnetSet", items).optional_text("nextToken", &next_token))
}

pub(super) async fn security_groups(mut call: Call) -> Result<Xml, Fault> {
    let selection =
        Selection::parse(&mut call.form, "GroupId")?.with_names(call.form.string_list("GroupName")?);
    call.validate_and_authorize(Action::Read)?;
    let (page, next_token) = selection.select(SecurityGroup::list_all(&call).await?)?;
    let items = page.iter().map(|group| {
        Xml::default()
            .text("groupId", ids::to_ec2(ids::SECURITY_GROUP, &group.id))
            .text("groupName", group.name())
            .text("vpcId", &group.vpc)
            .text("groupDescription", &group.description)
            .text("ownerId", call.account(call.project()))
            .list("tagSet", tags::to_xml(&group.tags))
    });
    Ok(Xml::default().list("securityGroupInfo", items).optional_text("nextToken", &next_token))
}

pub(super) async fn vpcs(mut call: Call) -> Result<Xml, Fault> {
    let vpc_ids = call.form.string_list("VpcId")?;
    let filters = Filters::parse(&mut call.form)?;
    let project_vpc = vpc_id(call.project());
    call.form.text("MaxResults");
    call.validate_and_authorize(Action::Read)?;
    if let Some(other) = vpc_ids.iter().find(|id| **id != project_vpc) {
        return Err(Fault::new(Code::NoVpc, format!("There is no VPC {other:?} in the project")));
    }
    let values = |id: &String, filter: &str| match filter {
        "vpc-id" => Some(vec![id.clone()]),
        "is-default" | "isDefault" => Some(vec!["true".to_owned()]),
        "state" => Some(vec!["available".to_owned()]),
        _ => None,
    };
    let to_xml = |id| {
        Xml::default()
            .text("vpcId", id)
            .text("state", "available")
            .text("isDefault", true)
            .text("instanceTenancy", "default")
    };
    let vpcs = filters.apply(vec![project_vpc], &String::new(), values)?;
    Ok(Xml::default().list("vpcSet", vpcs.into_iter().map(to_xml)))
}

/// Fills in each instance's security groups from its first interface.
pub(super) async fn add_groups(call: &Call, instances: &mut [InstanceView]) -> Result<(), Status> {
    if instances.iter().all(|view| view.instance.interfaces.is_empty()) {
        return Ok(());
    }
    let networks = &call.api().networks;
    let (groups, mut ports) =
        tokio::try_join!(networks.security_groups(call.project()), networks.port_groups(call.project()))?;
    let names: HashMap<_, _> = groups.into_iter().map(|group| (group.id, group.name)).collect();
    let group_xml = |id: String| {
        Xml::default()
            .text("groupId", ids::to_ec2(ids::SECURITY_GROUP, &id))
            .optional_text("groupName", names.get(&id).map_or("", String::as_str))
    };
    for view in instances {
        let first_nic = view.instance.interfaces.first();
        let group_ids = first_nic.and_then(|nic| ports.remove(&nic.port_id));
        view.groups = group_ids.into_iter().flatten().map(group_xml).collect();
    }
    Ok(())
}
