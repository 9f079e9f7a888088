//! Volumes. They are not in a zone before an instance has them, and then at its machine.

use std::{collections::HashMap, time::Duration};

use futures::{StreamExt as _, future::ready};
use photon_runtime::Action;
use plasmavmc_proto::v1::{
    AttachVolumeRequest, CreateVolumeRequest, DeleteVolumeRequest, DetachVolumeRequest, GetVolumeRequest,
    ListVolumesRequest, OperationState, UpdateVolumeRequest, Volume, WatchOperationRequest,
    instances_server::Instances as _, operations_server::Operations as _, volumes_server::Volumes as _,
};
use sha2::{Digest as _, Sha256};
use tokio::time::timeout;

use super::{
    Call,
    fault::{Code, Fault},
    ids,
    instance_view::InstanceView,
    instances::device,
    lists::{Resource, Selection, Single, if_there, those},
    tags,
    xml::Xml,
    zones::Zones,
};
use crate::hardware::UEFI_VARIABLES_BYTES;

/// A guest that does not let go of a disk keeps its client waiting for so long.
const WAITED_AT_MOST: Duration = Duration::from_secs(5);
/// What volumes are called by the tokens that clients have sent with their requests, and of how many digits.
const OF_TOKEN: &str = "ec2-";
const DIGITS: usize = 16;

/// So many GiB. What is too much stays too much.
pub(super) fn bytes(gib: u64) -> u64 {
    gib.saturating_mul(1 << 30)
}

/// As many GiB as hold all of it.
pub(super) fn gib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 30)
}

impl Resource for Volume {
    const ID: &'static str = ids::VOLUME;
    const KIND: &'static str = "volume";
    const MISSING: Code = Code::NoVolume;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "volume-id" => ids::shown(ids::VOLUME, &self.id),
            "size" => gib(self.size_bytes).to_string(),
            "status" => status(self).to_owned(),
            "attachment.instance-id" => ids::shown(ids::INSTANCE, &self.instance_id),
            _ => return None,
        }])
    }

    async fn all(call: &Call) -> Result<Vec<Self>, Fault> {
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = ListVolumesRequest { page_token, ..ListVolumesRequest::default() };
            let page = call.api().list_volumes(call.request(request)).await?.into_inner();
            all.extend(page.volumes);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(all);
            }
        }
    }
}

impl Single for Volume {
    async fn one(call: &Call, volume: String) -> Result<Option<Self>, Fault> {
        let request = GetVolumeRequest { volume, ..GetVolumeRequest::default() };
        if_there(call.api().get_volume(call.request(request)).await)
    }
}

fn status(volume: &Volume) -> &'static str {
    if volume.instance_id.is_empty() { "available" } else { "in-use" }
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let mut wanted = Selection::read(&mut call.form, "VolumeId")?;
    let devices = wanted.take_filter("attachment.device");
    call.begin(Action::Read)?;
    let (found, next) = wanted.of(wanted.candidates::<Volume>(&call).await?)?;
    let owners = found.iter().map(|volume| volume.instance_id.clone()).filter(|id| !id.is_empty());
    let instances: Vec<InstanceView> = those(&call, owners.collect()).await?;
    let zones = Zones::read(&call).await?;
    let has_device = |volume: &&Volume| {
        let mut disks = instances.iter().flat_map(|known| known.instance.volumes.iter().enumerate());
        let name =
            disks.find(|(_, disk)| disk.volume_id == volume.id).map(|(index, disk)| device(index, disk));
        // One that is being detached has none any more, and its client still waits for it.
        devices.as_ref().is_none_or(|wanted| {
            !volume.instance_id.is_empty() && name.is_none_or(|name| wanted.contains(&name))
        })
    };
    let volumes = found.iter().filter(has_device).map(|volume| {
        let owner = instances.iter().find(|known| known.instance.id == volume.instance_id);
        shown(volume, &zones).list("attachmentSet", owner.map(|owner| attachment(volume, owner)))
    });
    Ok(Xml::default().list("volumeSet", volumes).said("nextToken", &next))
}

fn shown(volume: &Volume, zones: &Zones) -> Xml {
    Xml::default()
        .text("volumeId", ids::shown(ids::VOLUME, &volume.id))
        .text("size", gib(volume.size_bytes))
        .text("snapshotId", "")
        .said(
            "availabilityZone",
            if volume.zone.is_empty() { zones.of(&volume.machine) } else { &volume.zone },
        )
        .text("status", status(volume))
        .text("createTime", ids::time(volume.created_unix_ms))
        .text("volumeType", if volume.volume_type.is_empty() { "standard" } else { &volume.volume_type })
        .text("encrypted", false)
        .text("multiAttachEnabled", false)
        .list("tagSet", tags::shown(&volume.tags))
}

/// What a volume is to its instance.
fn attachment(volume: &Volume, owner: &InstanceView) -> Xml {
    let mut disks = owner.instance.volumes.iter().enumerate();
    let Some((index, disk)) = disks.find(|(_, disk)| disk.volume_id == volume.id) else {
        return attached(
            volume,
            &owner.instance.id,
            ("", if volume.size_bytes == UEFI_VARIABLES_BYTES { "attached" } else { "detaching" }),
        );
    };
    let device = device(index, disk);
    let attached = attached(volume, &owner.instance.id, (device.as_str(), owner.attachment()));
    attached.text("deleteOnTermination", disk.ends_with_instance)
}

fn attached(volume: &Volume, instance: &str, (device, status): (&str, &str)) -> Xml {
    Xml::default()
        .text("volumeId", ids::shown(ids::VOLUME, &volume.id))
        .text("instanceId", ids::shown(ids::INSTANCE, instance))
        .said("device", device)
        .text("status", status)
}

pub(super) async fn create(mut call: Call) -> Result<Xml, Fault> {
    let form = &mut call.form;
    let (zone, token) = (form.text("AvailabilityZone"), form.text("ClientToken"));
    let size = form.number("Size")?.ok_or_else(|| form.missing("Size"))?;
    let volume_type = form.text("VolumeType");
    let tags = tags::specified(form, "volume")?;
    call.begin(Action::Write)?;
    let zones = Zones::read(&call).await?;
    zones.named(&zone)?;
    let request = CreateVolumeRequest {
        name: name(&token),
        size_bytes: bytes(size),
        tags,
        zone,
        volume_type,
        ..Default::default()
    };
    let made = call.api().create_volume(call.request(request.clone())).await;
    let volume = match made {
        Err(status) if status.code() == tonic::Code::AlreadyExists => again(&call, &request).await?,
        made => made?.into_inner(),
    };
    Ok(shown(&volume, &zones))
}

/// What a volume is called by the token of its client, so that the same request again makes no other one.
fn name(token: &str) -> String {
    match token {
        "" => String::new(),
        _ => {
            let digest = format!("{:x}", Sha256::digest(token));
            format!("{OF_TOKEN}{digest:.DIGITS$}")
        }
    }
}

/// What the same request has made before.
async fn again(call: &Call, request: &CreateVolumeRequest) -> Result<Volume, Fault> {
    let made = find(call, &request.name).await?;
    match made.size_bytes == request.size_bytes {
        true => Ok(made),
        false => {
            let words =
                "The client token came with another request before; each request needs one of its own";
            Err(Fault::new(Code::IdempotentParameterMismatch, words))
        }
    }
}

async fn find(call: &Call, named: &str) -> Result<Volume, Fault> {
    let volume = ids::named(ids::VOLUME, named);
    let request = GetVolumeRequest { volume, ..GetVolumeRequest::default() };
    Ok(call.api().get_volume(call.request(request)).await?.into_inner())
}

pub(super) async fn modify(mut call: Call) -> Result<Xml, Fault> {
    let volume = ids::named(ids::VOLUME, &call.form.needed("VolumeId")?);
    let (size_bytes, volume_type) = (call.form.number("Size")?.map(bytes), call.form.take("VolumeType"));
    call.begin(Action::Write)?;
    let request = UpdateVolumeRequest { volume, size_bytes, volume_type, ..Default::default() };
    let volume = call.api().update_volume(call.request(request)).await?.into_inner();
    Ok(Xml::default().part("volumeModification", modification(&volume)))
}

/// A modification is one commit, so the last one is always complete.
pub(super) async fn modifications(mut call: Call) -> Result<Xml, Fault> {
    let wanted = Selection::read(&mut call.form, "VolumeId")?;
    call.begin(Action::Read)?;
    let (found, next) = wanted.of(wanted.candidates::<Volume>(&call).await?)?;
    Ok(Xml::default().list("volumeModificationSet", found.iter().map(modification)).said("nextToken", &next))
}

fn modification(volume: &Volume) -> Xml {
    Xml::default()
        .text("volumeId", ids::shown(ids::VOLUME, &volume.id))
        .text("modificationState", "completed")
        .text("targetSize", gib(volume.size_bytes))
}

pub(super) async fn delete(mut call: Call) -> Result<Xml, Fault> {
    let volume = ids::named(ids::VOLUME, &call.form.needed("VolumeId")?);
    call.begin(Action::Write)?;
    let request = DeleteVolumeRequest { volume, ..DeleteVolumeRequest::default() };
    call.api().delete_volume(call.request(request)).await?;
    Ok(Xml::default().text("return", true))
}

pub(super) async fn attach(mut call: Call) -> Result<Xml, Fault> {
    let volume = call.form.needed("VolumeId")?;
    let instance = ids::named(ids::INSTANCE, &call.form.needed("InstanceId")?);
    // Guests call their disks as they like.
    let device = call.form.text("Device");
    call.begin(Action::Write)?;
    let volume = find(&call, &volume).await?;
    let request = AttachVolumeRequest {
        instance,
        device: device.clone(),
        volume: volume.id.clone(),
        ..Default::default()
    };
    let begun = call.api().attach_volume(call.request(request)).await?.into_inner();
    Ok(attached(&volume, &begun.instance_id, (device.as_str(), "attaching")))
}

/// Waits a moment for the guest to let go.
pub(super) async fn detach(mut call: Call) -> Result<Xml, Fault> {
    let volume = call.form.needed("VolumeId")?;
    let (named, device) = (call.form.text("InstanceId"), call.form.text("Device"));
    call.begin(Action::Write)?;
    let volume = find(&call, &volume).await?;
    let instance = match named.as_str() {
        "" if volume.instance_id.is_empty() => {
            return Err(Fault::new(Code::IncorrectState, "The volume is not attached to an instance"));
        }
        "" => volume.instance_id.clone(),
        named => ids::named(ids::INSTANCE, named),
    };
    let request = DetachVolumeRequest { instance, volume: volume.id.clone(), ..Default::default() };
    let begun = call.api().detach_volume(call.request(request)).await?.into_inner();
    let is_done = matches!(timeout(WAITED_AT_MOST, is_done(&call, begun.id)).await, Ok(true));
    let status = if is_done { "detached" } else { "detaching" };
    Ok(attached(&volume, &begun.instance_id, (device.as_str(), status)))
}

/// Waits until an operation has ended; returns whether it is done.
async fn is_done(call: &Call, id: String) -> bool {
    let watched = call.api().watch_operation(call.request(WatchOperationRequest { id })).await;
    let Ok(news) = watched else { return false };
    let last = news.into_inner().fold(None, |_, now| ready(Some(now))).await;
    matches!(last, Some(Ok(operation)) if operation.state() == OperationState::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_gives_a_volume_its_name() {
        assert_eq!(name(""), "");
        let own = name("daffbe27-1d28-4bb8-aae5-f528a19ed3db");
        assert_eq!((own.len(), &own), (20, &name("daffbe27-1d28-4bb8-aae5-f528a19ed3db")));
        assert_ne!(own, name("daffbe27-1d28-4bb8-aae5-f528a19ed3dc"));
    }
}
