//! Reads `qemu-server.conf`, the configuration of a Proxmox virtual machine. See qm.conf(5).

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use plasmavmc_proto::v1::{Firmware, ImportDisk};

use super::guest::{Guest, Nic, parse_mac, single_line};

/// The size of the variable store with `efitype=4m`. Storage may have padded the EFI disk.
const UEFI_VARIABLES_BYTES: u64 = 540_672;
/// The limits of an instance's start order, and of its delay and timeout.
const START_ORDER_MAX: u32 = 1_000_000;
const SECONDS_MAX: u32 = 3_600;
const EFI_DISK: &str = "efidisk0";
/// In Proxmox's default boot order.
const BUSES: [&str; 4] = ["ide", "scsi", "virtio", "sata"];
/// Settings that are kept, that every instance has, or that only Proxmox's bookkeeping uses.
const UNLISTED_KEYS: &str = "agent arch bios boot bootdisk cores digest efidisk0 lock memory meta name onboot \
    ostype parent scsihw serial0 sockets tablet tpmstate0 vcpus vmgenid";
/// Drive options that only concern the old host's storage.
const UNLISTED_DRIVE_OPTIONS: &str = "aio backup cache discard file format iothread media replicate size ssd";
/// Settings whose values are long or may be secret.
const PRIVATE_KEYS: &str = "args cipassword sshkeys";

type Settings<'a> = BTreeMap<&'a str, &'a str>;

/// Describes the guest. `drives` has the size of each drive in the backup, by a name such as `scsi0`, which
/// becomes the description of its disk.
pub(super) fn parse(config: &str, drives: &BTreeMap<String, u64>) -> Result<Guest> {
    let mut guest = Guest::default();
    let settings = current_settings(config, &mut guest);
    let text = |key: &str| settings.get(key).copied().unwrap_or_default();
    let number = |key: &str, default: u32| {
        let Some(&value) = settings.get(key) else { return Ok(default) };
        let digits = option(value, "current").unwrap_or_else(|| first_field(value));
        digits.parse::<u32>().with_context(|| format!("{key}: {value:?} is not a number"))
    };
    let arch = text("arch");
    ensure!(matches!(arch, "" | "x86_64"), "the guest is for {arch:?}, but instances are x86-64");
    text("name").split('.').next().unwrap_or_default().clone_into(&mut guest.name);
    let cpus_max = number("sockets", 1)?.saturating_mul(number("cores", 1)?);
    guest.cpus = number("vcpus", cpus_max)?;
    guest.memory_mib = number("memory", 512)?;
    // wxp, w2k, w2k3, w2k8, wvista, and win7 to win11.
    guest.is_windows = text("ostype").starts_with('w');
    guest.has_tpm = settings.contains_key("tpmstate0");
    add_disks(&settings, drives, &mut guest)?;
    if text("bios") == "ovmf" {
        add_uefi(text(EFI_DISK), drives, &mut guest);
    }
    let mut keys: Vec<&str> = settings.keys().copied().collect();
    keys.sort_by_key(|key| split_index(key));
    for key in keys {
        let value = text(key);
        match split_index(key).0 {
            "net" => add_nic(key, value, &mut guest),
            bus if BUSES.contains(&bus) => review_drive(key, value, drives.contains_key(key), &mut guest),
            "startup" => add_startup(value, &mut guest),
            "numa" | "balloon" if value == "0" => {}
            "localtime" if (value == "1") == guest.is_windows => {}
            _ if is_among(key, UNLISTED_KEYS) => {}
            _ if is_among(key, PRIVATE_KEYS) => guest.omit(key),
            _ => guest.omit(&format!("{key}: {value}")),
        }
    }
    Ok(guest)
}

/// Returns the settings before the first section. Sections hold snapshots and pending changes.
fn current_settings<'a>(config: &'a str, guest: &mut Guest) -> Settings<'a> {
    let mut settings = Settings::new();
    let mut is_current = true;
    for line in config.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[') {
            is_current = false;
            match section.trim_end_matches(']') {
                "PENDING" => guest.omit("pending changes"),
                name if name.starts_with("special:") => {}
                name => guest.omit(&format!("snapshot {name}")),
            }
        }
        if !is_current || line.starts_with("#qmdump#") || line.starts_with("#vzdump#") {
            continue;
        }
        if let Some(comment) = line.strip_prefix('#') {
            guest.description.push_str(&percent_decode(comment));
            guest.description.push('\n');
        } else if let Some((key, value)) = line.split_once(':') {
            settings.insert(key, value.trim());
        }
    }
    settings
}

/// Adds every disk of the backup in boot order, even one that the settings do not mention.
fn add_disks(settings: &Settings<'_>, drives: &BTreeMap<String, u64>, guest: &mut Guest) -> Result<()> {
    let order = settings.get("boot").and_then(|boot| option(boot, "order"));
    let order = order.or_else(|| settings.get("bootdisk").copied()).unwrap_or_default();
    let mut names: Vec<&str> = drives.keys().map(String::as_str).collect();
    names.retain(|name| *name != EFI_DISK && !name.starts_with("tpmstate"));
    names.sort_by_key(|name| {
        let (bus, index) = split_index(name);
        let boot_rank = order.split(';').position(|device| device == *name);
        let bus_rank = BUSES.iter().position(|known| *known == bus);
        (boot_rank.unwrap_or(usize::MAX), bus_rank.unwrap_or(usize::MAX), index)
    });
    let boot_disk = names.first().context("the backup has no disk")?;
    let controller = match split_index(boot_disk).0 {
        "scsi" => settings.get("scsihw").copied().unwrap_or("lsi"),
        bus => bus,
    };
    controller.clone_into(&mut guest.controller);
    for name in names {
        let description = single_line(name);
        guest.disks.push(ImportDisk { size_bytes: drives[name], description, ..ImportDisk::default() });
    }
    Ok(())
}

fn add_uefi(efi_disk: &str, drives: &BTreeMap<String, u64>, guest: &mut Guest) {
    let is_4m = option(efi_disk, "efitype") == Some("4m");
    let has_keys = is_4m && option(efi_disk, "pre-enrolled-keys") == Some("1");
    guest.firmware = if has_keys { Firmware::SecureBoot } else { Firmware::Uefi };
    if is_4m && drives.get(EFI_DISK).is_some_and(|bytes| *bytes >= UEFI_VARIABLES_BYTES) {
        guest.disks.push(ImportDisk {
            size_bytes: UEFI_VARIABLES_BYTES,
            description: EFI_DISK.to_owned(),
            is_uefi_variables: true,
            ..ImportDisk::default()
        });
    }
}

/// Reads `[order=]N,up=SECONDS,down=SECONDS`.
fn add_startup(value: &str, guest: &mut Guest) {
    for field in value.split(',') {
        let (name, digits) = field.split_once('=').unwrap_or(("order", field));
        match (name, digits.parse::<u32>()) {
            // Proxmox has an order 0, which here means none.
            ("order", Ok(order @ ..=START_ORDER_MAX)) => guest.start_order = Some(order.max(1)),
            ("order", Err(_)) if digits == "any" => {}
            ("up", Ok(seconds @ ..=SECONDS_MAX)) => guest.start_delay_s = Some(seconds),
            ("down", Ok(seconds @ ..=SECONDS_MAX)) => guest.shutdown_timeout_s = Some(seconds),
            _ => guest.omit(&format!("startup: {field}")),
        }
    }
}

/// Reads `MODEL=MAC,OPTIONS`, or the long form `model=MODEL,macaddr=MAC,OPTIONS`.
fn add_nic(key: &str, value: &str, guest: &mut Guest) {
    let first = first_field(value);
    let (model, mac) = first.split_once('=').unwrap_or((first, ""));
    let model = option(value, "model").unwrap_or(model);
    let mac = option(value, "macaddr").unwrap_or(mac);
    guest.nics.push(Nic { model: model.to_owned(), mac: parse_mac(mac) });
    omit_options(key, value, "model macaddr", guest);
}

fn review_drive(key: &str, value: &str, is_in_backup: bool, guest: &mut Guest) {
    let volume = option(value, "file").unwrap_or_else(|| first_field(value));
    if is_in_backup {
        omit_options(key, value, UNLISTED_DRIVE_OPTIONS, guest);
    } else if volume.contains("cloudinit") {
        guest.omit(&format!("{key}: the cloud-init drive; use --user-data and --key"));
    } else if option(value, "media") != Some("cdrom") {
        guest.omit(&format!("{key}: the disk {volume}, which is not in the backup"));
    } else if volume != "none" {
        guest.omit(&format!("{key}: the CD {volume}; import it as an image and use --cdrom"));
    }
}

fn omit_options(key: &str, value: &str, unlisted: &str, guest: &mut Guest) {
    let is_listed = |field: &&str| field.split_once('=').is_some_and(|(name, _)| !is_among(name, unlisted));
    let options: Vec<&str> = value.split(',').skip(1).filter(is_listed).collect();
    if !options.is_empty() {
        guest.omit(&format!("{key}: {}", options.join(",")));
    }
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|item| item == word)
}

fn first_field(value: &str) -> &str {
    value.split(',').next().unwrap_or_default()
}

fn option<'a>(value: &'a str, name: &str) -> Option<&'a str> {
    value.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

/// Splits a key such as `scsi10` into its kind and number.
fn split_index(key: &str) -> (&str, u32) {
    let kind = key.trim_end_matches(|character: char| character.is_ascii_digit());
    (kind, key[kind.len()..].parse().unwrap_or(0))
}

/// Decodes `%XX` escapes. A `%` that starts none is kept.
pub(super) fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let escaped = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(escaped.unwrap_or(b'%'));
        bytes.extend(part.bytes().skip(if escaped.is_some() { 2 } else { 0 }));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
