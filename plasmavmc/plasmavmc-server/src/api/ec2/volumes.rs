//! EC2 volume actions. A volume has no location until it is attached, and then lives on the instance's node.

use std::{collections::HashMap, time::Duration};

use data_encoding::HEXLOWER;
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
    lists::{GetById, Resource, Selection, fetch_by_ids, none_if_not_found},
    tags,
    xml::Xml,
    zones::Zones,
};
use crate::hardware::UEFI_VARIABLES_BYTES;

/// How long `DetachVolume` waits for the guest to release the disk.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);
/// The prefix of volume names derived from client tokens.
const TOKEN_NAME_PREFIX: &str = "ec2-";
/// The number of hex digits of the token's hash in such a name.
const DIGITS: usize = 16;

/// Converts GiB to bytes. Saturates, so that an oversized value is still rejected.
pub(super) fn gib_to_bytes(gib: u64) -> u64 {
    gib.saturating_mul(1 << 30)
}

/// Converts bytes to GiB, rounding up.
pub(super) fn bytes_to_gib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 30)
}

impl Resource for Volume {
    const ID_PREFIX: &'static str = ids::VOLUME;
    const KIND: &'static str = "volume";
    const NOT_FOUND: Code = Code::NoVolume;

    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn tags(&self) -> Option<&HashMap<String, String>> {
        Some(&self.tags)
    }

    fn filter_values(&self, filter: &str) -> Option<Vec<String>> {
        Some(vec![match filter {
            "volume-id" => ids::to_ec2(ids::VOLUME, &self.id),
            "size" => bytes_to_gib(self.size_bytes).to_string(),
            "status" => status(self).to_owned(),
            "attachment.instance-id" => ids::to_ec2(ids::INSTANCE, &self.instance_id),
            _ => return None,
        }])
    }

    async fn list_all(call: &Call) -> Result<Vec<Self>, Fault> {
        let mut volumes = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = ListVolumesRequest { page_token, ..ListVolumesRequest::default() };
            let page = call.api().list_volumes(call.request(request)).await?.into_inner();
            volumes.extend(page.volumes);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(volumes);
            }
        }
    }
}

impl GetById for Volume {
    async fn get_by_id(call: &Call, volume: String) -> Result<Option<Self>, Fault> {
        let request = GetVolumeRequest { volume, ..GetVolumeRequest::default() };
        none_if_not_found(call.api().get_volume(call.request(request)).await)
    }
}

fn status(volume: &Volume) -> &'static str {
    if volume.instance_id.is_empty() { "available" } else { "in-use" }
}

pub(super) async fn describe(mut call: Call) -> Result<Xml, Fault> {
    let mut selection = Selection::parse(&mut call.form, "VolumeId")?;
    let devices = selection.take_filter("attachment.device");
    call.validate_and_authorize(Action::Read)?;
    let candidates = selection.candidates::<Volume>(&call).await?;
    let (page, next_token) = selection.select(candidates)?;
    let owners = page.iter().map(|volume| volume.instance_id.clone()).filter(|id| !id.is_empty());
    let instances: Vec<InstanceView> = fetch_by_ids(&call, owners.collect()).await?;
    let zones = Zones::load(&call).await?;
    let has_device = |volume: &&Volume| {
        let mut disks = instances.iter().flat_map(|view| view.instance.volumes.iter().enumerate());
        let name =
            disks.find(|(_, disk)| disk.volume_id == volume.id).map(|(index, disk)| device(index, disk));
        // A detaching volume has no device name, but must still match because the client is polling it.
        devices.as_ref().is_none_or(|device_names| {
            !volume.instance_id.is_empty() && name.is_none_or(|name| device_names.contains(&name))
        })
    };
    let volumes = page.iter().filter(has_device).map(|volume| {
        let owner = instances.iter().find(|view| view.instance.id == volume.instance_id);
        volume_xml(volume, &zones).list("attachmentSet", owner.map(|owner| attachment(volume, owner)))
    });
    Ok(Xml::default().list("volumeSet", volumes).optional_text("nextToken", &next_token))
}

fn volume_xml(volume: &Volume, zones: &Zones) -> Xml {
    Xml::default()
        .text("volumeId", ids::to_ec2(ids::VOLUME, &volume.id))
        .text("size", bytes_to_gib(volume.size_bytes))
        .text("snapshotId", "")
        .optional_text(
            "availabilityZone",
            if volume.zone.is_empty() { zones.zone_of(&volume.machine) } else { &volume.zone },
        )
        .text("status", status(volume))
        .text("createTime", ids::timestamp(volume.created_unix_ms))
        .text("volumeType", if volume.volume_type.is_empty() { "standard" } else { &volume.volume_type })
        .text("encrypted", false)
        .text("multiAttachEnabled", false)
        .list("tagSet", tags::to_xml(&volume.tags))
}

/// Renders a volume's attachment to its instance.
fn attachment(volume: &Volume, owner: &InstanceView) -> Xml {
    let mut disks = owner.instance.volumes.iter().enumerate();
    let Some((index, disk)) = disks.find(|(_, disk)| disk.volume_id == volume.id) else {
        let status = if volume.size_bytes == UEFI_VARIABLES_BYTES { "attached" } else { "detaching" };
        return attachment_xml(volume, &owner.instance.id, ("", status));
    };
    let device = device(index, disk);
    let xml = attachment_xml(volume, &owner.instance.id, (device.as_str(), owner.attachment_status()));
    xml.text("deleteOnTermination", disk.ends_with_instance)
}

fn attachment_xml(volume: &Volume, instance: &str, (device, status): (&str, &str)) -> Xml {
    Xml::default()
        .text("volumeId", ids::to_ec2(ids::VOLUME, &volume.id))
        .text("instanceId", ids::to_ec2(ids::INSTANCE, instance))
        .optional_text("device", device)
        .text("status", status)
}

pub(super) async fn create(mut call: Call) -> Result<Xml, Fault> {
    let form = &mut call.form;
    let zone = form.text("AvailabilityZone");
    let token = form.text("ClientToken");
    let size = form.number("Size")?.ok_or_else(|| form.missing("Size"))?;
    let volume_type = form.text("VolumeType");
    let tags = tags::parse_specification(form, "volume")?;
    call.validate_and_authorize(Action::Write)?;
    let zones = Zones::load(&call).await?;
    zones.resolve(&zone)?;
    let request = CreateVolumeRequest {
        name: name_from_token(&token),
        size_bytes: gib_to_bytes(size),
        tags,
        zone,
        volume_type,
        ..Default::default()
    };
    let result = call.api().create_volume(call.request(request.clone())).await;
    let volume = match result {
        Err(status) if status.code() == tonic::Code::AlreadyExists => {
            find_previously_created(&call, &request).await?
        }
        result => result?.into_inner(),
    };
    Ok(volume_xml(&volume, &zones))
}

/// Derives the volume's name from the client token, so that a retry does not create a second volume.
fn name_from_token(token: &str) -> String {
    match token {
        "" => String::new(),
        _ => {
            let digest = HEXLOWER.encode(&Sha256::digest(token));
            format!("{TOKEN_NAME_PREFIX}{digest:.DIGITS$}")
        }
    }
}

/// Returns the volume created by an earlier request with the same token.
async fn find_previously_created(call: &Call, request: &CreateVolumeRequest) -> Result<Volume, Fault> {
    let existing = find(call, &request.name).await?;
    match existing.size_bytes == request.size_bytes {
        true => Ok(existing),
        false => {
            let message =
                "The client token was already used for a different request; use a new token for each request";
            Err(Fault::new(Code::IdempotentParameterMismatch, message))
        }
    }
}

async fn find(call: &Call, id_or_name: &str) -> Result<Volume, Fault> {
    let volume = ids::from_ec2(ids::VOLUME, id_or_name);
    let request = GetVolumeRequest { volume, ..GetVolumeRequest::default() };
    Ok(call.api().get_volume(call.request(request)).await?.into_inner())
}

pub(super) async fn modify(mut call: Call) -> Result<Xml, Fault> {
    let volume = ids::from_ec2(ids::VOLUME, &call.form.required("VolumeId")?);
    let size_bytes = call.form.number("Size")?.map(gib_to_bytes);
    let volume_type = call.form.take("VolumeType");
    call.validate_and_authorize(Action::Write)?;
    let request = UpdateVolumeRequest { volume, size_bytes, volume_type, ..Default::default() };
    let volume = call.api().update_volume(call.request(request)).await?.into_inner();
    Ok(Xml::default().element("volumeModification", modification(&volume)))
}

/// A modification is one commit, so the last one is always complete.
pub(super) async fn modifications(mut call: Call) -> Result<Xml, Fault> {
    let selection = Selection::parse(&mut call.form, "VolumeId")?;
    call.validate_and_authorize(Action::Read)?;
    let candidates = selection.candidates::<Volume>(&call).await?;
    let (page, next_token) = selection.select(candidates)?;
    Ok(Xml::default()
        .list("volumeModificationSet", page.iter().map(modification))
        .optional_text("nextToken", &next_token))
}

fn modification(volume: &Volume) -> Xml {
    Xml::default()
        .text("volumeId", ids::to_ec2(ids::VOLUME, &volume.id))
        .text("modificationState", "completed")
        .text("targetSize", bytes_to_gib(volume.size_bytes))
}

pub(super) async fn delete(mut call: Call) -> Result<Xml, Fault> {
    let volume = ids::from_ec2(ids::VOLUME, &call.form.required("VolumeId")?);
    call.validate_and_authorize(Action::Write)?;
    let request = DeleteVolumeRequest { volume, ..DeleteVolumeRequest::default() };
    call.api().delete_volume(call.request(request)).await?;
    Ok(Xml::default().text("return", true))
}

pub(super) async fn attach(mut call: Call) -> Result<Xml, Fault> {
    let volume = call.form.required("VolumeId")?;
    let instance = ids::from_ec2(ids::INSTANCE, &call.form.required("InstanceId")?);
    // Only a label: the guest chooses its own device names.
    let device = call.form.text("Device");
    call.validate_and_authorize(Action::Write)?;
    let volume = find(&call, &volume).await?;
    let request = AttachVolumeRequest {
        instance,
        device: device.clone(),
        volume: volume.id.clone(),
        ..Default::default()
    };
    let operation = call.api().attach_volume(call.request(request)).await?.into_inner();
    Ok(attachment_xml(&volume, &operation.instance_id, (device.as_str(), "attaching")))
}

/// Detaches a volume, waiting briefly for the guest to release it.
pub(super) async fn detach(mut call: Call) -> Result<Xml, Fault> {
    let volume = call.form.required("VolumeId")?;
    let id_or_name = call.form.text("InstanceId");
    let device = call.form.text("Device");
    call.validate_and_authorize(Action::Write)?;
    let volume = find(&call, &volume).await?;
    let instance = match id_or_name.as_str() {
        "" if volume.instance_id.is_empty() => {
            return Err(Fault::new(Code::IncorrectState, "The volume is not attached to an instance"));
        }
        "" => volume.instance_id.clone(),
        id_or_name => ids::from_ec2(ids::INSTANCE, id_or_name),
    };
    let request = DetachVolumeRequest { instance, volume: volume.id.clone(), ..Default::default() };
    let operation = call.api().detach_volume(call.request(request)).await?.into_inner();
    let is_done = matches!(timeout(DETACH_TIMEOUT, wait_for_operation(&call, operation.id)).await, Ok(true));
    let status = if is_done { "detached" } else { "detaching" };
    Ok(attachment_xml(&volume, &operation.instance_id, (device.as_str(), status)))
}

/// Waits for an operation to finish, and returns whether it succeeded.
async fn wait_for_operation(call: &Call, id: String) -> bool {
    let response = call.api().watch_operation(call.request(WatchOperationRequest { id })).await;
    let Ok(updates) = response else { return false };
    let last = updates.into_inner().fold(None, |_, update| ready(Some(update))).await;
    matches!(last, Some(Ok(operation)) if operation.state() == OperationState::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_name_is_derived_from_token() {
        assert_eq!(name_from_token(""), "");
        let derived = name_from_token("daffbe27-1d28-4bb8-aae5-f528a19ed3db");
        assert_eq!((derived.len(), &derived), (20, &name_from_token("daffbe27-1d28-4bb8-aae5-f528a19ed3db")));
        assert_ne!(derived, name_from_token("daffbe27-1d28-4bb8-aae5-f528a19ed3dc"));
    }
}
