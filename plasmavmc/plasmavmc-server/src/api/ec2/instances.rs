//! EC2 actions that describe instances and their status.

use photon_runtime::Action;
use plasmavmc_proto::v1::{AttachedVolume, GuestOs, NetworkInterface, State};

use super::{
    Call,
    fault::Fault,
    ids,
    instance_view::{Ec2State, InstanceView, addresses},
    lists::Selection,
    networks, tags,
    xml::Xml,
};

/// The root disk's device name in the guest, which EC2 clients expect.
pub(super) const ROOT_DEVICE: &str = "/dev/vda";

impl InstanceView {
    fn to_xml(&self) -> Xml {
        let instance = &self.instance;
        let state = self.ec2_state();
        let is_windows = instance.hardware.as_ref().is_some_and(|hardware| hardware.os() == GuestOs::Windows);
        let network = instance.interfaces.first().map(|nic| ids::to_ec2(ids::NETWORK, &nic.network_id));
        let placement =
            Xml::default().optional_text("availabilityZone", &self.zone).text("tenancy", "default");
        let placement = placement.optional_text("groupId", &ids::to_ec2(ids::GROUP, &instance.group_id));
        let xml = Xml::default()
            .text("instanceId", ids::to_ec2(ids::INSTANCE, &instance.id))
            .optional_text("imageId", &ids::to_ec2(ids::IMAGE, &instance.image_id))
            .element("instanceState", state.to_xml())
            .text("privateDnsName", &instance.host_name)
            .text("dnsName", "")
            .optional_text("keyName", instance.key_pairs.first().map_or("", String::as_str))
            .text("amiLaunchIndex", 0)
            .text("instanceType", self.type_name())
            .text("launchTime", ids::timestamp(instance.created_unix_ms))
            .element("placement", placement)
            .element("monitoring", Xml::default().text("state", "disabled"))
            .optional_text("subnetId", &network.unwrap_or_default())
            .optional_text("privateIpAddress", self.addresses(false).next().unwrap_or_default())
            .optional_text("ipv6Address", self.addresses(true).next().unwrap_or_default())
            .text("vpcId", networks::vpc_id(&instance.project_id))
            .text("sourceDestCheck", true)
            .text("ebsOptimized", false)
            .list("groupSet", self.groups.clone())
            .element(
                "metadataOptions",
                Xml::default()
                    .text("state", "applied")
                    .text("httpEndpoint", "enabled")
                    .text("httpTokens", "optional")
                    .text("httpProtocolIpv6", "disabled"),
            )
            .optional_text("platform", if is_windows { "windows" } else { "" })
            .text("architecture", "x86_64")
            .text("rootDeviceType", "ebs")
            .text("rootDeviceName", ROOT_DEVICE)
            .list("blockDeviceMapping", self.disks())
            .text("virtualizationType", "hvm")
            .list("tagSet", tags::to_xml(&instance.tags))
            .list("networkInterfaceSet", instance.interfaces.iter().enumerate().map(interface_xml));
        match instance.reason.as_str() {
            "" => xml,
            reason => {
                let code = if instance.state() == State::Failed { "Server.InternalError" } else { "Server" };
                xml.element("stateReason", Xml::default().text("code", code).text("message", reason))
            }
        }
    }

    fn disks(&self) -> impl Iterator<Item = Xml> {
        let disks = self.instance.volumes.iter().enumerate();
        disks.map(|(index, disk)| {
            let ebs = Xml::default()
                .text("volumeId", ids::to_ec2(ids::VOLUME, &disk.volume_id))
                .text("status", self.attachment_status())
                .text("deleteOnTermination", disk.ends_with_instance);
            Xml::default().text("deviceName", device(index, disk)).element("ebs", ebs)
        })
    }

    /// Renders a reservation that contains only this instance.
    fn reservation(&self, account: &str) -> Xml {
        reservation(std::slice::from_ref(self), account)
    }
}

/// Returns the device name given at attachment, or else the name that a guest assigns to this position at
/// boot.
pub(super) fn device(index: usize, disk: &AttachedVolume) -> String {
    if !disk.device.is_empty() {
        return disk.device.clone();
    }
    let letter = ('a'..='z').nth(index).unwrap_or('z');
    format!("/dev/vd{letter}")
}

fn interface_xml((index, nic): (usize, &NetworkInterface)) -> Xml {
    let address = |address: &str| Xml::default().text("privateIpAddress", address);
    let attachment = Xml::default()
        .text("deviceIndex", index)
        .text("status", "attached")
        .text("deleteOnTermination", nic.ends_with_instance);
    Xml::default()
        .text("networkInterfaceId", ids::to_ec2(ids::PORT, &nic.port_id))
        .text("subnetId", ids::to_ec2(ids::NETWORK, &nic.network_id))
        .text("macAddress", &nic.mac_address)
        .text("status", "in-use")
        .text("sourceDestCheck", true)
        .optional_text("privateIpAddress", addresses(nic, false).next().unwrap_or_default())
        .list("privateIpAddressesSet", addresses(nic, false).map(address))
        .list(
            "ipv6AddressesSet",
            addresses(nic, true).map(|address| Xml::default().text("ipv6Address", address)),
        )
        .element("attachment", attachment)
}

/// Renders a reservation: the instances launched by one request.
pub(super) fn reservation(instances: &[InstanceView], account: &str) -> Xml {
    let first = instances.first().map(|first| ids::to_ec2(ids::RESERVATION, &first.instance.id));
    Xml::default()
        .text("reservationId", first.unwrap_or_default())
        .text("ownerId", account)
        .list("groupSet", [])
        .list("instancesSet", instances.iter().map(InstanceView::to_xml))
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let selection = Selection::parse(&mut call.form, "InstanceId")?;
    call.validate_and_authorize(Action::Read)?;
    let candidates = selection.candidates::<InstanceView>(&call).await?;
    let (mut views, next_token) = selection.select(candidates)?;
    if let Err(status) = networks::add_groups(&call, &mut views).await {
        tracing::warn!(why = status.message(), "describing instances without their security groups");
    }
    let account = call.account(call.project());
    let reservations = views.iter().map(|view| view.reservation(&account));
    Ok(Xml::default().list("reservationSet", reservations).optional_text("nextToken", &next_token))
}

/// Handles `DescribeInstanceStatus`. Lists only running instances unless `IncludeAllInstances` is set.
pub(super) async fn status(mut call: Call) -> Result<Xml, Fault> {
    let selection = Selection::parse(&mut call.form, "InstanceId")?;
    let include_all = call.form.flag("IncludeAllInstances")?;
    call.validate_and_authorize(Action::Read)?;
    let candidates = selection.candidates::<InstanceView>(&call).await?;
    let (mut views, next_token) = selection.select(candidates)?;
    views.retain(|view| include_all || view.ec2_state() == Ec2State::RUNNING);
    let statuses = views.iter().map(|view| {
        let (system_status, instance_status) = health(view);
        Xml::default()
            .text("instanceId", ids::to_ec2(ids::INSTANCE, &view.instance.id))
            .optional_text("availabilityZone", &view.zone)
            .element("instanceState", view.ec2_state().to_xml())
            .element("instanceStatus", Xml::default().text("status", instance_status))
            .element("systemStatus", Xml::default().text("status", system_status))
    });
    Ok(Xml::default().list("instanceStatusSet", statuses).optional_text("nextToken", &next_token))
}

/// Returns the system (node) status and the instance status.
fn health(view: &InstanceView) -> (&'static str, &'static str) {
    match (view.instance.state(), view.ec2_state()) {
        (State::Unknown, _) => ("impaired", "insufficient-data"),
        (State::Failed, _) => ("ok", "impaired"),
        (_, Ec2State::RUNNING) => ("ok", "ok"),
        (_, Ec2State::PENDING) => ("initializing", "initializing"),
        _ => ("not-applicable", "not-applicable"),
    }
}
