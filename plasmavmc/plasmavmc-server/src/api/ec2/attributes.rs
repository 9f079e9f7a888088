//! EC2 actions that describe and modify instance attributes.

use photon_runtime::Action;
use plasmavmc_proto::v1::{UpdateInstanceRequest, instances_server::Instances as _};

use super::{
    Call,
    fault::{Code, Fault},
    ids,
    instance_view::InstanceView,
    instances::ROOT_DEVICE,
    types,
    xml::Xml,
};
use crate::{
    api::{Caller, ec2::lists::Resource as _},
    editor::Stored,
    metadata::{keys::Kind, records::InstanceRecord},
};

/// Attributes that are the same for all instances: name, request parameter and value.
const FIXED_ATTRIBUTES: [(&str, &str, &str); 4] = [
    ("disableApiStop", "DisableApiStop.Value", "false"),
    ("ebsOptimized", "EbsOptimized.Value", "false"),
    ("instanceInitiatedShutdownBehavior", "InstanceInitiatedShutdownBehavior.Value", "stop"),
    ("sourceDestCheck", "SourceDestCheck.Value", "true"),
];

async fn find_instance(
    call: &Call,
    id_or_name: &str,
    action: Action,
) -> Result<Stored<InstanceRecord>, Fault> {
    let caller = Caller::admit(&call.request(()), action)?;
    Ok(call.api().get(&caller, "", (Kind::Instance, &ids::from_ec2(ids::INSTANCE, id_or_name))).await?)
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let id_or_name = call.form.required("InstanceId")?;
    let attribute = call.form.required("Attribute")?;
    // User data may hold secrets.
    let action = if attribute == "userData" { Action::Write } else { Action::Read };
    call.validate_and_authorize(action)?;
    let Stored { id, record, .. } = find_instance(&call, &id_or_name, action).await?;
    let value = match (attribute.as_str(), FIXED_ATTRIBUTES.iter().find(|(name, ..)| *name == attribute)) {
        (_, Some((.., value))) => (*value).to_owned(),
        ("userData", _) => record.first_boot.user_data,
        ("instanceType", _) => types::name(record.cpus, record.memory_mib),
        ("disableApiTermination", _) => record.lifecycle.deletion_protection.to_string(),
        ("rootDeviceName", _) => ROOT_DEVICE.to_owned(),
        _ => {
            let accepted = format!(
                "userData, instanceType, rootDeviceName, disableApiTermination, {}",
                FIXED_ATTRIBUTES.map(|(name, ..)| name).join(", ")
            );
            return Err(call.form.invalid_value("Attribute", &attribute, &accepted));
        }
    };
    Ok(Xml::default()
        .text("instanceId", ids::to_ec2(ids::INSTANCE, &id.to_string()))
        .element(&attribute, Xml::default().optional_text("value", &value)))
}

pub(super) async fn modify(mut call: Call) -> Result<Xml, Fault> {
    let id_or_name = call.form.required("InstanceId")?;
    FIXED_ATTRIBUTES
        .iter()
        .try_for_each(|(_, parameter, value)| call.form.allow_only(parameter, &[value]))?;
    let instance_type = call.form.take("InstanceType.Value");
    let size = instance_type.map(|name| types::size(&name)).transpose()?;
    let (cpus, memory_mib) = size.unzip();
    let is_protected = call.form.optional_flag("DisableApiTermination.Value")?;
    let groups: Vec<_> = call
        .form
        .string_list("GroupId")?
        .iter()
        .map(|group| ids::from_ec2(ids::SECURITY_GROUP, group))
        .collect();
    call.validate_and_authorize(Action::Write)?;
    let Stored { id, record, .. } = find_instance(&call, &id_or_name, Action::Write).await?;
    let deletion_protection = is_protected.filter(|value| *value != record.lifecycle.deletion_protection);
    if cpus.is_some() || deletion_protection.is_some() {
        let request = UpdateInstanceRequest {
            instance: id.to_string(),
            cpus,
            memory_mib,
            deletion_protection,
            ..Default::default()
        };
        call.api().update_instance(call.request(request)).await?;
    }
    if let Some(nic) = record.nics.first().filter(|_| !groups.is_empty()) {
        call.api().networks.set_groups(call.project(), nic.port, groups).await?;
    }
    Ok(Xml::default().text("return", true))
}

/// Replaces the security groups of an instance's network interface.
pub(super) async fn modify_interface(mut call: Call) -> Result<Xml, Fault> {
    let port = ids::from_ec2(ids::PORT, &call.form.required("NetworkInterfaceId")?);
    let groups: Vec<_> = call
        .form
        .string_list("SecurityGroupId")?
        .iter()
        .map(|group| ids::from_ec2(ids::SECURITY_GROUP, group))
        .collect();
    if groups.is_empty() {
        return Err(call.form.missing("SecurityGroupId"));
    }
    call.validate_and_authorize(Action::Write)?;
    let is_in_project = InstanceView::list_all(&call)
        .await?
        .iter()
        .flat_map(|view| &view.instance.interfaces)
        .any(|nic| nic.port_id == port);
    let port = port
        .parse()
        .ok()
        .filter(|_| is_in_project)
        .ok_or_else(|| Fault::new(Code::NoPort, "No instance of the project has this interface"))?;
    call.api().networks.set_groups(call.project(), port, groups).await?;
    Ok(Xml::default().text("return", true))
}
