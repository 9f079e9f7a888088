//! Reads an OVF 1 or 2 descriptor (DMTF DSP0243), with the extensions of VMware and VirtualBox.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use plasmavmc_proto::v1::{Firmware, ImageFormat, ImportDisk};

use super::guest::{Guest, Nic, parse_mac, single_line};
use super::xml::Element;

// The resource types of CIM_ResourceAllocationSettingData.
const CPU: &str = "3";
const MEMORY: &str = "4";
const IDE_CONTROLLER: &str = "5";
const SCSI_CONTROLLER: &str = "6";
const ETHERNET: &str = "10";
const CD_DRIVE: &str = "15";
const DVD_DRIVE: &str = "16";
const DISK_DRIVE: &str = "17";
const OTHER_CONTROLLER: &str = "20";
const DISPLAY: &str = "24";
const LOGICAL_DISK: &str = "31";

const ITEMS_MAX: usize = 1_000;

/// The index of each disk that has data, by the name of its file.
pub(super) type DiskFiles = BTreeMap<String, u32>;

pub(super) fn parse(descriptor: &str) -> Result<(Guest, DiskFiles)> {
    let document = Element::parse(descriptor).context("the OVF descriptor cannot be parsed")?;
    let system = match document.find_all("VirtualSystem")[..] {
        [system] => system,
        [] => bail!("the descriptor has no VirtualSystem; export the machine as OVF 1.0 or later"),
        _ => bail!("the OVA has several virtual machines; export each one separately"),
    };
    let hardware = system.find("VirtualHardwareSection").context("the descriptor lists no hardware")?;
    let name = match system.child_text("Name") {
        "" => system.attribute("id"),
        name => name,
    };
    let description = system.find("AnnotationSection").map_or("", |section| section.child_text("Annotation"));
    let mut guest = Guest { name: name.to_owned(), description: description.to_owned(), ..Guest::default() };
    if let Some(os) = system.find("OperatingSystemSection") {
        read_os(os, &mut guest)?;
    }
    let items = selected_items(&document, hardware, &mut guest)?;
    for item in &items {
        read_item(item, &mut guest)?;
    }
    let files = add_disks(&document, &items, &mut guest)?;
    read_vmware(hardware, &mut guest);
    if let Some(machine) = system.find("Machine") {
        read_virtualbox(machine, &mut guest);
    }
    if guest.nics.iter().any(|nic| nic.mac.is_none()) {
        guest.omit("MAC addresses that the export left out; use --network NETWORK,mac=ADDRESS");
    }
    omit_keys("OVF properties", &system.find_all("Property"), &mut guest);
    Ok((guest, files))
}

fn read_os(os: &Element, guest: &mut Guest) -> Result<()> {
    for name in [os.attribute("osType"), os.child_text("OSType"), os.child_text("Description")] {
        let name = name.to_ascii_lowercase();
        let is_arm = name.starts_with("arm-") || name.ends_with("_arm64");
        ensure!(!is_arm, "the guest is for ARM, but instances are x86-64");
        guest.is_windows |= name.starts_with("win") || name.contains("windows");
    }
    Ok(())
}

/// Returns the devices of the default deployment option. A later item replaces one with the same ID.
fn selected_items<'a>(
    document: &Element,
    hardware: &'a Element,
    guest: &mut Guest,
) -> Result<Vec<&'a Element>> {
    let options = document.find_all("Configuration");
    let default = options.iter().find(|option| matches!(option.attribute("default"), "true" | "1"));
    let selected = default.or_else(|| options.first()).map_or("", |option| option.attribute("id"));
    if options.len() > 1 {
        guest.omit(&format!("deployment options other than {selected}"));
    }
    let mut items = Vec::<&Element>::new();
    for item in hardware.children.iter().filter(|child| child.name.ends_with("Item")) {
        let options = item.attribute("configuration");
        let is_selected = options.is_empty() || options.split(' ').any(|option| option == selected);
        if !is_selected || matches!(item.attribute("bound"), "min" | "max") {
            continue;
        }
        let id = item.child_text("InstanceID");
        // Descriptors from scripts sometimes repeat an ID by mistake, which must not drop a device.
        match items.iter().position(|other| !options.is_empty() && other.child_text("InstanceID") == id) {
            Some(index) => items[index] = item,
            None => items.push(item),
        }
        ensure!(items.len() <= ITEMS_MAX, "the descriptor has more than {ITEMS_MAX} devices");
    }
    Ok(items)
}

fn read_item(item: &Element, guest: &mut Guest) -> Result<()> {
    let quantity = item.child_text("VirtualQuantity");
    let subtype = item.child_text("ResourceSubType").to_ascii_lowercase();
    let label = match item.child_text("ElementName") {
        "" => item.child_text("Caption"),
        name => name,
    };
    match item.child_text("ResourceType") {
        CPU => guest.cpus = quantity.parse().with_context(|| format!("{quantity:?} is not a CPU count"))?,
        MEMORY => {
            let bytes = parse_size(quantity, item.child_text("AllocationUnits"), 1 << 20)?;
            guest.memory_mib = u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX);
        }
        ETHERNET => {
            let model = match subtype.as_str() {
                "" => "e1000",
                // An appliance may list several alternatives.
                models if models.contains("virtio") => "virtio",
                model => model,
            };
            guest.nics.push(Nic { model: model.to_owned(), mac: parse_mac(item.child_text("Address")) });
            let network = item.child_text("Connection");
            guest.omit(&format!("adapter {}: the connection to {network:?}", guest.nics.len()));
        }
        CD_DRIVE | DVD_DRIVE if !item.child_text("HostResource").is_empty() => {
            guest.omit(&format!("{label}: the CD; import it as an image and use --cdrom"));
        }
        CD_DRIVE | DVD_DRIVE | DISK_DRIVE | LOGICAL_DISK | DISPLAY => {}
        IDE_CONTROLLER | SCSI_CONTROLLER | OTHER_CONTROLLER => {}
        _ if subtype == "vmware.vtpm" => guest.has_tpm = true,
        _ => guest.omit(&format!("the device {label:?}")),
    }
    Ok(())
}

/// Adds the disks, with VMware's boot disk first if the descriptor names one. Disks of one controller are
/// ordered by their address.
fn add_disks(document: &Element, items: &[&Element], guest: &mut Guest) -> Result<DiskFiles> {
    let is_disk = |item: &&Element| matches!(item.child_text("ResourceType"), DISK_DRIVE | LOGICAL_DISK);
    let listed: Vec<&Element> = items.iter().copied().filter(is_disk).collect();
    let boot_id =
        document.find_by("BootOrderSection", "type", "disk").map(|boot| boot.attribute("instanceId"));
    let mut drives = listed.clone();
    drives.sort_by_cached_key(|drive| {
        let is_boot = boot_id == Some(drive.child_text("InstanceID"));
        let controller =
            listed.iter().position(|other| other.child_text("Parent") == drive.child_text("Parent"));
        (!is_boot, controller, drive.child_text("AddressOnParent").parse::<u32>().ok())
    });
    let parent = drives.first().context("the descriptor lists no disk")?.child_text("Parent");
    let controller = items.iter().find(|item| item.child_text("InstanceID") == parent);
    guest.controller = controller.map_or_else(|| "sata".to_owned(), |item| controller_name(item));
    let resources: Vec<&str> = drives.iter().map(|drive| drive.child_text("HostResource")).collect();
    let mut files = DiskFiles::new();
    for (index, resource) in (0..).zip(&resources) {
        let (disk, file) = resolve_disk(document, resource).with_context(|| format!("disk {resource:?}"))?;
        guest.disks.push(disk);
        if let Some(file) = file {
            ensure!(files.insert(file.to_owned(), index).is_none(), "two disks use the file {file:?}");
        }
    }
    for disk in document.find_all("Disk") {
        let id = disk.attribute("diskId");
        if !resources.iter().any(|resource| resource.rsplit('/').next() == Some(id)) {
            guest.omit(&format!("the disk {id}, which is not attached"));
        }
    }
    Ok(files)
}

fn controller_name(item: &Element) -> String {
    let subtype = item.child_text("ResourceSubType").to_ascii_lowercase();
    let name = match subtype.as_str() {
        _ if item.child_text("ResourceType") == IDE_CONTROLLER => "ide",
        "ahci" | "vmware.sata.ahci" => "sata",
        "virtualscsi" => "pvscsi",
        "" => "scsi",
        names if names.split(' ').any(|name| name == "virtio") => "virtio",
        name => name,
    };
    name.to_owned()
}

/// Resolves `ovf:/disk/ID` or `ovf:/file/ID` to a disk and the name of its file. A disk without one is blank.
fn resolve_disk<'a>(document: &'a Element, resource: &str) -> Result<(ImportDisk, Option<&'a str>)> {
    let (kind, id) = resource.rsplit_once('/').unwrap_or(("", resource));
    let mut disk = ImportDisk { description: single_line(id), ..ImportDisk::default() };
    let mut file_id = id;
    if !kind.ends_with("file") {
        let element = document.find_by("Disk", "diskId", id).context("it is not in the DiskSection")?;
        ensure!(
            element.attribute("parentRef").is_empty(),
            "it depends on a parent disk; export a full clone"
        );
        let mut capacity = element.attribute("capacity");
        if let Some(key) = capacity.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
            let property = document.find_by("Property", "key", key);
            capacity = property.map_or(capacity, |property| property.attribute("value"));
        }
        disk.size_bytes = parse_size(capacity, element.attribute("capacityAllocationUnits"), 1)?;
        file_id = element.attribute("fileRef");
        if file_id.is_empty() {
            return Ok((disk, None));
        }
    }
    let file = document.find_by("File", "id", file_id).context("its file is not in the References")?;
    ensure!(file.attribute("chunkSize").is_empty(), "its file is split; export it without a chunk size");
    let name = file.attribute("href").trim_start_matches("./");
    disk.description = single_line(name);
    disk.is_image = true;
    // Otherwise a VMDK with a damaged header would pass as a raw disk.
    if name.to_ascii_lowercase().trim_end_matches(".gz").ends_with(".vmdk") {
        disk.set_format(ImageFormat::Vmdk);
    }
    Ok((disk, Some(name)))
}

/// Converts a quantity in a unit such as `byte * 2^20` or `MegaBytes` to bytes, rounded up to sectors.
fn parse_size(quantity: &str, unit: &str, default_unit_bytes: u64) -> Result<u64> {
    let power = |unit: &str| {
        let factor = unit.strip_prefix("byte*")?;
        let (base, exponent) = factor.split_once('^').unwrap_or((factor, "1"));
        base.parse::<u64>().ok()?.checked_pow(exponent.parse().ok()?)
    };
    let unit_bytes = match unit.replace(' ', "").to_ascii_lowercase().as_str() {
        "" => Some(default_unit_bytes),
        "byte" | "bytes" => Some(1),
        "kilobytes" | "kb" => Some(1 << 10),
        "megabytes" | "mb" => Some(1 << 20),
        "gigabytes" | "gb" => Some(1 << 30),
        unit => power(unit),
    };
    let bytes = unit_bytes.and_then(|unit_bytes| unit_bytes.checked_mul(quantity.parse().ok()?));
    let bytes = bytes.and_then(|bytes| bytes.checked_next_multiple_of(512));
    bytes.with_context(|| format!("{quantity:?} in the unit {unit:?} is not a size"))
}

fn read_vmware(hardware: &Element, guest: &mut Guest) {
    const SECURE_BOOT_KEYS: [&str; 2] = ["bootOptions.efiSecureBootEnabled", "uefi.secureBoot.enabled"];
    let has_setting = |key: &str, value: &str| {
        let mut settings = hardware.children.iter().filter(|setting| setting.attribute("key") == key);
        settings.any(|setting| setting.attribute("value").eq_ignore_ascii_case(value))
    };
    if has_setting("firmware", "efi") {
        let is_secure = SECURE_BOOT_KEYS.iter().any(|key| has_setting(key, "true"));
        guest.firmware = if is_secure { Firmware::SecureBoot } else { Firmware::Uefi };
    }
    let is_omitted = |setting: &&Element| {
        let key = setting.attribute("key");
        let is_kept = key == "firmware" || SECURE_BOOT_KEYS.contains(&key);
        let is_for_tools = key.starts_with("tools.") || key.starts_with("powerOpInfo.");
        setting.name.ends_with("Config") && !is_kept && !is_for_tools && setting.attribute("value") != "false"
    };
    let omitted: Vec<&Element> = hardware.children.iter().filter(is_omitted).collect();
    omit_keys("VMware settings", &omitted, guest);
}

/// Reads `vbox:Machine`, the only place where VirtualBox records firmware, TPM and MAC addresses.
fn read_virtualbox(machine: &Element, guest: &mut Guest) {
    let type_of = |name| machine.find(name).map_or("", |element| element.attribute("type"));
    if type_of("Firmware").starts_with("EFI") {
        guest.firmware = Firmware::Uefi;
    }
    guest.has_tpm |= !matches!(type_of("TrustedPlatformModule"), "" | "None");
    let mut adapters = machine.find_all("Adapter");
    adapters.retain(|adapter| adapter.attribute("enabled") == "true");
    for (nic, adapter) in guest.nics.iter_mut().zip(adapters) {
        if let Some(mac) = parse_mac(adapter.attribute("MACAddress")) {
            nic.mac = Some(mac);
        }
        if adapter.attribute("type") == "virtio" {
            "virtio".clone_into(&mut nic.model);
        }
    }
    for (name, setting) in [("SharedFolder", "shared folder"), ("Forwarding", "port forwarding rule")] {
        for element in machine.find_all(name) {
            guest.omit(&format!("the {setting} {:?}", element.attribute("name")));
        }
    }
}

/// Lists settings without their values, which may be passwords.
fn omit_keys(kind: &str, settings: &[&Element], guest: &mut Guest) {
    let keys: Vec<&str> = settings.iter().map(|setting| setting.attribute("key")).collect();
    for keys in keys.chunks(5) {
        guest.omit(&format!("{kind}: {}", keys.join(", ")));
    }
}
