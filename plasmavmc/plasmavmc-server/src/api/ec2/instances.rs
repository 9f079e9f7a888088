//! Instances as EC2's clients see them.

use photon_runtime::Action;
use plasmavmc_proto::v1::{AttachedVolume, NetworkInterface, State};

use super::{
    Call,
    fault::Fault,
    ids,
    instance_view::{Condition, InstanceView, addresses},
    lists::Selection,
    networks, tags,
    xml::Xml,
};

/// What guests call their disks. EC2's clients ask for that.
pub(super) const ROOT_DEVICE: &str = "/dev/vda";

impl InstanceView {
    /// All that is told of it.
    fn shown(&self) -> Xml {
        let (instance, condition) = (&self.instance, self.condition());
        let network = instance.interfaces.first().map(|nic| ids::shown(ids::NETWORK, &nic.network_id));
        let placement = Xml::default().said("availabilityZone", &self.zone).text("tenancy", "default");
        let placement = placement.said("groupId", &ids::shown(ids::GROUP, &instance.group_id));
        let shown = Xml::default()
            .text("instanceId", ids::shown(ids::INSTANCE, &instance.id))
            .said("imageId", &ids::shown(ids::IMAGE, &instance.image_id))
            .part("instanceState", condition.shown())
            .text("privateDnsName", &instance.host_name)
            .text("dnsName", "")
            .said("keyName", instance.key_pairs.first().map_or("", String::as_str))
            .text("amiLaunchIndex", 0)
            .text("instanceType", self.type_name())
            .text("launchTime", ids::time(instance.created_unix_ms))
            .part("placement", placement)
            .part("monitoring", Xml::default().text("state", "disabled"))
            .said("subnetId", &network.unwrap_or_default())
            .said("privateIpAddress", self.addresses(false).next().unwrap_or_default())
            .said("ipv6Address", self.addresses(true).next().unwrap_or_default())
            .text("vpcId", networks::vpc(&instance.project_id))
            .text("sourceDestCheck", true)
            .text("ebsOptimized", false)
            .list("groupSet", self.groups.clone())
            .part(
                "metadataOptions",
                Xml::default()
                    .text("state", "applied")
                    .text("httpEndpoint", "enabled")
                    .text("httpTokens", "optional")
                    .text("httpProtocolIpv6", "disabled"),
            )
            .text("architecture", "x86_64")
            .text("rootDeviceType", "ebs")
            .text("rootDeviceName", ROOT_DEVICE)
            .list("blockDeviceMapping", self.disks())
            .text("virtualizationType", "hvm")
            .list("tagSet", tags::shown(&instance.tags))
            .list("networkInterfaceSet", instance.interfaces.iter().enumerate().map(interface));
        match instance.reason.as_str() {
            "" => shown,
            reason => {
                let code = if instance.state() == State::Failed { "Server.InternalError" } else { "Server" };
                shown.part("stateReason", Xml::default().text("code", code).text("message", reason))
            }
        }
    }

    fn disks(&self) -> impl Iterator<Item = Xml> {
        let disks = self.instance.volumes.iter().enumerate();
        disks.map(|(index, disk)| {
            let ebs = Xml::default()
                .text("volumeId", ids::shown(ids::VOLUME, &disk.volume_id))
                .text("status", self.attachment())
                .text("deleteOnTermination", disk.ends_with_instance);
            Xml::default().text("deviceName", device(index, disk)).part("ebs", ebs)
        })
    }

    /// What it is part of. Here that is nothing but the instance.
    fn reservation(&self, account: &str) -> Xml {
        reservation(std::slice::from_ref(self), account)
    }
}

/// The name that a disk was attached with, or else what guests call one at its place after a boot.
pub(super) fn device(index: usize, disk: &AttachedVolume) -> String {
    if !disk.device.is_empty() {
        return disk.device.clone();
    }
    let letter = ('a'..='z').nth(index).unwrap_or('z');
    format!("/dev/vd{letter}")
}

fn interface((index, nic): (usize, &NetworkInterface)) -> Xml {
    let address = |address: &str| Xml::default().text("privateIpAddress", address);
    let attachment = Xml::default()
        .text("deviceIndex", index)
        .text("status", "attached")
        .text("deleteOnTermination", nic.ends_with_instance);
    Xml::default()
        .text("networkInterfaceId", ids::shown(ids::PORT, &nic.port_id))
        .text("subnetId", ids::shown(ids::NETWORK, &nic.network_id))
        .text("macAddress", &nic.mac_address)
        .text("status", "in-use")
        .text("sourceDestCheck", true)
        .said("privateIpAddress", addresses(nic, false).next().unwrap_or_default())
        .list("privateIpAddressesSet", addresses(nic, false).map(address))
        .list(
            "ipv6AddressesSet",
            addresses(nic, true).map(|address| Xml::default().text("ipv6Address", address)),
        )
        .part("attachment", attachment)
}

/// Instances that were asked for at once.
pub(super) fn reservation(instances: &[InstanceView], account: &str) -> Xml {
    let first = instances.first().map(|first| ids::shown(ids::RESERVATION, &first.instance.id));
    Xml::default()
        .text("reservationId", first.unwrap_or_default())
        .text("ownerId", account)
        .list("groupSet", [])
        .list("instancesSet", instances.iter().map(InstanceView::shown))
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let wanted = Selection::read(&mut call.form, "InstanceId")?;
    call.begin(Action::Read)?;
    let (mut found, next) = wanted.of(wanted.candidates::<InstanceView>(&call).await?)?;
    if let Err(status) = networks::add_groups(&call, &mut found).await {
        tracing::warn!(why = status.message(), "instances are described without their security groups");
    }
    let account = call.account(call.project());
    let reservations = found.iter().map(|known| known.reservation(&account));
    Ok(Xml::default().list("reservationSet", reservations).said("nextToken", &next))
}

/// Those that run, unless all are asked for.
pub(super) async fn status(mut call: Call) -> Result<Xml, Fault> {
    let wanted = Selection::read(&mut call.form, "InstanceId")?;
    let are_all = call.form.flag("IncludeAllInstances")?;
    call.begin(Action::Read)?;
    let (mut found, next) = wanted.of(wanted.candidates::<InstanceView>(&call).await?)?;
    found.retain(|known| are_all || known.condition() == Condition::RUNNING);
    let statuses = found.iter().map(|known| {
        let (machine, instance) = health(known);
        Xml::default()
            .text("instanceId", ids::shown(ids::INSTANCE, &known.instance.id))
            .said("availabilityZone", &known.zone)
            .part("instanceState", known.condition().shown())
            .part("instanceStatus", Xml::default().text("status", instance))
            .part("systemStatus", Xml::default().text("status", machine))
    });
    Ok(Xml::default().list("instanceStatusSet", statuses).said("nextToken", &next))
}

/// How the machine of an instance is, and the instance itself.
fn health(known: &InstanceView) -> (&'static str, &'static str) {
    match (known.instance.state(), known.condition()) {
        (State::Unknown, _) => ("impaired", "insufficient-data"),
        (State::Failed, _) => ("ok", "impaired"),
        (_, Condition::RUNNING) => ("ok", "ok"),
        (_, Condition::PENDING) => ("initializing", "initializing"),
        _ => ("not-applicable", "not-applicable"),
    }
}
