//! Single attributes of instances.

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

/// Those that are the same for all instances.
const FIXED: [(&str, &str, &str); 5] = [
    ("disableApiStop", "DisableApiStop.Value", "false"),
    ("disableApiTermination", "DisableApiTermination.Value", "false"),
    ("ebsOptimized", "EbsOptimized.Value", "false"),
    ("instanceInitiatedShutdownBehavior", "InstanceInitiatedShutdownBehavior.Value", "stop"),
    ("sourceDestCheck", "SourceDestCheck.Value", "true"),
];

async fn find(call: &Call, named: &str, action: Action) -> Result<Stored<InstanceRecord>, Fault> {
    let caller = Caller::admit(&call.request(()), action)?;
    Ok(call.api().get(&caller, "", (Kind::Instance, &ids::named(ids::INSTANCE, named))).await?)
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let (named, attribute) = (call.form.needed("InstanceId")?, call.form.needed("Attribute")?);
    // User data may hold secrets.
    let action = if attribute == "userData" { Action::Write } else { Action::Read };
    call.begin(action)?;
    let Stored { id, record, .. } = find(&call, &named, action).await?;
    let value = match (attribute.as_str(), FIXED.iter().find(|(name, ..)| *name == attribute)) {
        (_, Some((.., value))) => (*value).to_owned(),
        ("userData", _) => record.first_boot.user_data,
        ("instanceType", _) => types::name(record.cpus, record.memory_mib),
        ("rootDeviceName", _) => ROOT_DEVICE.to_owned(),
        _ => {
            let accepted = format!(
                "userData, instanceType, rootDeviceName, {}",
                FIXED.map(|(name, ..)| name).join(", ")
            );
            return Err(call.form.refused("Attribute", &attribute, &accepted));
        }
    };
    Ok(Xml::default()
        .text("instanceId", ids::shown(ids::INSTANCE, &id.to_string()))
        .part(&attribute, Xml::default().said("value", &value)))
}

pub(super) async fn modify(mut call: Call) -> Result<Xml, Fault> {
    let named = call.form.needed("InstanceId")?;
    FIXED.iter().try_for_each(|(_, parameter, value)| call.form.only(parameter, &[value]))?;
    let (cpus, memory_mib) =
        call.form.take("InstanceType.Value").map(|name| types::size(&name)).transpose()?.unzip();
    let groups: Vec<_> =
        call.form.texts("GroupId")?.iter().map(|group| ids::named(ids::SECURITY_GROUP, group)).collect();
    call.begin(Action::Write)?;
    let Stored { id, record, .. } = find(&call, &named, Action::Write).await?;
    if cpus.is_some() {
        let request =
            UpdateInstanceRequest { instance: id.to_string(), cpus, memory_mib, ..Default::default() };
        call.api().update_instance(call.request(request)).await?;
    }
    if let Some(nic) = record.nics.first().filter(|_| !groups.is_empty()) {
        call.api().networks.set_groups(call.project(), nic.port, groups).await?;
    }
    Ok(Xml::default().text("return", true))
}

/// The security groups of an instance's interface.
pub(super) async fn modify_interface(mut call: Call) -> Result<Xml, Fault> {
    let port = ids::named(ids::PORT, &call.form.needed("NetworkInterfaceId")?);
    let groups: Vec<_> = call
        .form
        .texts("SecurityGroupId")?
        .iter()
        .map(|group| ids::named(ids::SECURITY_GROUP, group))
        .collect();
    if groups.is_empty() {
        return Err(call.form.missing("SecurityGroupId"));
    }
    call.begin(Action::Write)?;
    let is_own = InstanceView::all(&call)
        .await?
        .iter()
        .flat_map(|known| &known.instance.interfaces)
        .any(|nic| nic.port_id == port);
    let port = port
        .parse()
        .ok()
        .filter(|_| is_own)
        .ok_or_else(|| Fault::new(Code::NoPort, "No instance of the project has this interface"))?;
    call.api().networks.set_groups(call.project(), port, groups).await?;
    Ok(Xml::default().text("return", true))
}
