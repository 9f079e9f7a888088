//! Builds QEMU's command line. Pure.
//!
//! The command line defines the guest completely, without configuration files or default devices. QEMU opens
//! no files itself but inherits descriptors, and may neither start programs nor change user.

use std::os::fd::RawFd;

use serde_json::{Value, json};

use super::{
    accelerator::Accelerator,
    guest_spec::{Boot, GuestSpec},
    peripherals, qemu_json,
    record::{PORTS_PER_DEVICE, PciSlots, Record},
    windows,
};

pub(super) const SANDBOX: &str = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny";
/// Machine features that guests do not need.
const DISABLED_FEATURES: &str = "usb=off,smbus=off,vmport=off,dump-guest-core=off";
/// The PCI addresses of fixed devices. The root ports for hot-pluggable devices come before them.
const BALLOON_ADDRESS: &str = "19";
const VIRTIO_SERIAL_ADDRESS: &str = "1c";
const RNG_ADDRESS: &str = "1d";

/// The file-backed memory of a template or clone, and the socket that gives a clone its identity.
#[derive(Debug)]
pub(super) struct SharedMemory {
    pub(super) memory: RawFd,
    pub(super) clone: RawFd,
    /// True for a template's guest, which writes to the file. A clone maps it copy-on-write.
    pub(super) is_template: bool,
}

/// The file descriptors that QEMU inherits.
#[derive(Debug, Default)]
pub(super) struct Files {
    /// The listening sockets for QMP, the serial console and the guest agent.
    pub(super) monitor: RawFd,
    pub(super) console: RawFd,
    pub(super) agent: RawFd,
    /// The console log.
    pub(super) log: RawFd,
    pub(super) kernel: Option<RawFd>,
    pub(super) initrd: Option<RawFd>,
    /// Each disk and its backing image, in the spec's order.
    pub(super) disks: Vec<(RawFd, Option<RawFd>)>,
    pub(super) nics: Vec<RawFd>,
    pub(super) seed: Option<RawFd>,
    /// `None` if the guest has private memory.
    pub(super) shared: Option<SharedMemory>,
    pub(super) cdrom: Option<RawFd>,
    pub(super) driver_cdrom: Option<RawFd>,
    /// The UEFI firmware code.
    pub(super) firmware: Option<RawFd>,
    pub(super) tpm: Option<RawFd>,
    /// One for each network interface, or none.
    pub(super) vhosts: Vec<RawFd>,
    /// Whether the node's file system supports direct I/O.
    pub(super) has_direct_io: bool,
    /// Whether this QEMU version can exit with a failure when the guest panics.
    pub(super) exits_on_panic: bool,
    pub(super) uses_io_thread: bool,
    pub(super) offers_sata_trim: bool,
    /// Whether guests see an AMD CPU, whatever their model.
    pub(super) has_amd_cpu: bool,
}

#[derive(Debug, Default)]
pub(super) struct CommandLine(Vec<String>);

/// Returns QEMU's arguments for a guest.
pub(super) fn arguments(record: &Record, accelerator: &Accelerator, files: &Files) -> Vec<String> {
    let Record { order: spec, board: machine_type, seats: slots, is_migrated_clone } = record;
    let is_clone = files.shared.is_some() || *is_migrated_clone;
    let mut args = CommandLine::default();
    args.0.extend(["-nodefaults", "-no-user-config"].map(str::to_owned));
    // These options identify the guest in the node's process list.
    args.add("-name", format!("guest={}.{}", spec.id, spec.epoch));
    args.add("-uuid", spec.id.to_string());
    args.add("-sandbox", SANDBOX);
    args.add("-object", format!("throttle-group,id={}", qemu_json::UNLIMITED));
    let backend = if is_clone { ",memory-backend=memory" } else { "" };
    args.add(
        "-machine",
        format!("{machine_type},{DISABLED_FEATURES},{}{backend}", peripherals::machine_options(spec)),
    );
    args.add("-accel", accelerator.option(spec.memory_mib));
    let address_bits = peripherals::address_bits(spec, accelerator, files.has_amd_cpu);
    args.add(
        "-cpu",
        peripherals::cpu(spec, accelerator) + address_bits + windows::cpu_options(spec, accelerator),
    );
    args.add("-smp", format!("cpus={}", spec.cpus));
    args.add("-m", format!("size={}M", spec.memory_mib));
    args.add("-display", "none");
    args.0.extend(spec.begins_paused.then(|| "-S".to_owned()));
    args.sockets(files);
    args.memory(spec, files);
    args.boot(spec, files);
    if *is_migrated_clone {
        args.add("-object", format!("memory-backend-ram,id=memory,size={}M", spec.memory_mib));
        args.add("-chardev", "null,id=clone");
    }
    if spec.migration.is_some() {
        args.add("-incoming", "defer");
    }
    if let Some(hardware) = &spec.hardware {
        args.peripherals(hardware, files);
    }
    args.windows_devices(spec, files);
    args.ports(slots);
    args.disks(spec, slots, files);
    args.nics(spec, slots, files);
    args.device(&json!({ "driver": "virtio-serial-pci", "addr": VIRTIO_SERIAL_ADDRESS }));
    args.device(&json!({ "driver": "virtserialport", "chardev": "agent", "name": "org.qemu.guest_agent.0" }));
    if is_clone {
        args.device(&json!({ "driver": "virtserialport", "chardev": "clone", "name": "photon.clone" }));
    }
    args.device(&json!({ "driver": "virtio-rng-pci", "addr": RNG_ADDRESS }));
    if spec.has_balloon {
        args.device(
            &json!({ "driver": "virtio-balloon-pci", "addr": BALLOON_ADDRESS, "free-page-reporting": true }),
        );
    }
    args.0
}

impl CommandLine {
    pub(super) fn add(&mut self, option: &str, value: impl Into<String>) {
        self.0.extend([option.to_owned(), value.into()]);
    }

    /// Adds a device. All devices use JSON syntax, because QEMU creates non-JSON devices first regardless of
    /// their order.
    pub(super) fn device(&mut self, device: &Value) {
        self.add("-device", device.to_string());
    }

    /// Puts a descriptor in an fd set and returns the path by which QEMU opens it.
    pub(super) fn file(&mut self, fd: RawFd) -> String {
        self.add("-add-fd", format!("fd={fd},set={fd}"));
        format!("/dev/fdset/{fd}")
    }

    fn sockets(&mut self, files: &Files) {
        let log = self.file(files.log);
        let listen_options = "server=on,wait=off";
        self.add("-chardev", format!("socket,id=monitor,fd={},{listen_options}", files.monitor));
        self.add("-mon", "chardev=monitor,mode=control");
        self.add(
            "-chardev",
            format!("socket,id=console,fd={},{listen_options},logfile={log},logappend=on", files.console),
        );
        self.add("-serial", "chardev:console");
        self.add("-chardev", format!("socket,id=agent,fd={},{listen_options}", files.agent));
    }

    /// Configures file-backed memory. A clone maps it copy-on-write and waits for its device state as an
    /// incoming migration.
    fn memory(&mut self, spec: &GuestSpec, files: &Files) {
        let Some(SharedMemory { memory, clone, is_template }) = &files.shared else { return };
        let size = spec.memory_mib;
        let share = if *is_template { "on" } else { "off" };
        let file = format!("mem-path=/proc/self/fd/{memory},share={share}");
        self.add("-object", format!("memory-backend-file,id=memory,size={size}M,{file}"));
        self.add("-chardev", format!("socket,id=clone,fd={clone},server=on,wait=off"));
        if !is_template {
            self.add("-incoming", "defer");
        }
    }

    fn boot(&mut self, spec: &GuestSpec, files: &Files) {
        let Boot::Kernel { arguments, .. } = &spec.boot else { return };
        // QEMU's kernel loader does not support fd sets.
        let path = |fd: RawFd| format!("/proc/self/fd/{fd}");
        for (option, fd) in [("-kernel", files.kernel), ("-initrd", files.initrd)] {
            if let Some(fd) = fd {
                self.add(option, path(fd));
            }
        }
        self.add("-append", arguments.as_str());
    }

    /// Adds the PCIe root ports for hot-pluggable devices.
    fn ports(&mut self, slots: &PciSlots) {
        for slot in 0..slots.ports() {
            let device = slot / PORTS_PER_DEVICE + 1;
            let function = slot % PORTS_PER_DEVICE;
            self.device(&json!({
                "driver": "pcie-root-port",
                "id": qemu_json::slot_name(slot),
                "addr": format!("{device:x}.{function}"),
                "multifunction": function == 0,
                "chassis": slot + 1,
                "port": slot,
            }));
        }
    }

    fn disks(&mut self, spec: &GuestSpec, slots: &PciSlots, files: &Files) {
        let mut index = 0;
        for (disk, (volume, base)) in spec.disks.iter().zip(&files.disks) {
            let volume = self.file(*volume);
            let base = base.map(|base| self.file(base));
            for node in qemu_json::nodes(disk, &volume, base.as_deref(), files.has_direct_io) {
                self.add("-blockdev", node.to_string());
            }
            let slot = slots.slot_of(disk.id).unwrap_or_default();
            // A directly booted kernel takes the boot index before the first disk.
            let devices = match &spec.hardware {
                _ if spec.is_firmware(disk.id) => continue,
                Some(hardware) if hardware.has_sata_disks => {
                    vec![peripherals::sata_disk(disk.id, index, files.offers_sata_trim)]
                }
                Some(_) => qemu_json::disk_devices(
                    disk,
                    slot,
                    Some(index + peripherals::FIRST_DISK),
                    files.uses_io_thread,
                ),
                None => qemu_json::disk_devices(disk, slot, Some(index + 1), false),
            };
            devices.iter().for_each(|device| self.device(device));
            index += 1;
        }
        if let Some(seed) = files.seed {
            let (node, device) = qemu_json::seed_parts(&self.file(seed), slots.seed());
            self.add("-blockdev", node.to_string());
            self.device(&device);
        }
    }

    fn nics(&mut self, spec: &GuestSpec, slots: &PciSlots, files: &Files) {
        for (index, (nic, file)) in spec.nics.iter().zip(&files.nics).enumerate() {
            let vhost = files.vhosts.get(index).map(RawFd::to_string);
            let netdev = qemu_json::netdev(nic.port, &file.to_string(), vhost);
            self.add("-netdev", netdev.to_string());
            self.device(&match &spec.hardware {
                Some(hardware) if hardware.has_e1000 => peripherals::e1000(nic, index),
                _ => qemu_json::nic_device(nic, slots.slot_of(nic.port).unwrap_or_default()),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use uuid::Uuid;

    use super::*;
    use crate::hypervisor::{
        examples,
        guest_spec::{Disk, Format},
    };

    /// All values of an option.
    fn values<'a>(args: &'a [String], option: &str) -> Vec<&'a str> {
        let pairs = args.iter().zip(args.iter().skip(1));
        pairs.filter(|(arg, _)| *arg == option).map(|(_, value)| value.as_str()).collect()
    }

    #[test]
    fn command_line_covers_spec_without_file_paths() {
        let mut spec = examples::guest_spec();
        let base = Some((PathBuf::from("/images/debian"), Format::Raw));
        spec.disks = vec![Disk { path: "/volumes/a".into(), base, ..examples::disk(Uuid::now_v7()) }];
        spec.nics = vec![examples::nic(Uuid::now_v7())];
        let kernel = PathBuf::from("/images/vmlinuz");
        let initrd = None;
        spec.boot = Boot::Kernel { kernel, initrd, arguments: "console=ttyS0 quiet".to_owned() };
        let slots = PciSlots::arrange(&PciSlots::default(), &spec);
        let record =
            Record { is_migrated_clone: false, order: spec, board: "pc-q35-7.2".to_owned(), seats: slots };
        let files = Files {
            cdrom: None,
            driver_cdrom: None,
            firmware: None,
            tpm: None,
            vhosts: Vec::new(),
            has_direct_io: false,
            exits_on_panic: false,
            uses_io_thread: false,
            offers_sata_trim: false,
            has_amd_cpu: false,
            monitor: 10,
            console: 11,
            agent: 12,
            log: 13,
            kernel: Some(14),
            initrd: None,
            disks: vec![(16, Some(17))],
            nics: vec![18],
            seed: Some(19),
            shared: None,
        };
        let args = arguments(&record, &Accelerator::emulated("test"), &files);
        let id = record.order.id;
        assert_eq!(values(&args, "-name"), [format!("guest={id}.3")]);
        assert_eq!(values(&args, "-accel"), ["tcg,tb-size=64"]);
        assert_eq!(values(&args, "-kernel"), ["/proc/self/fd/14"]);
        assert_eq!(values(&args, "-append"), ["console=ttyS0 quiet"]);
        let descriptors = [13, 16, 17, 19].map(|fd| format!("fd={fd},set={fd}"));
        assert_eq!(values(&args, "-add-fd"), descriptors);
        assert!(!args.iter().any(|arg| arg.contains("/images/") || arg.contains("/volumes/")), "{args:?}");
        let devices = values(&args, "-device");
        let count = |driver: &str| devices.iter().filter(|device| device.contains(driver)).count();
        assert_eq!([count("pcie-root-port"), count("virtio-blk-pci"), count("virtio-net-pci")], [8, 2, 1]);
    }

    #[test]
    fn clone_maps_memory_privately_and_defers_incoming() {
        let args = |is_template| {
            let spec = examples::guest_spec();
            let slots = PciSlots::arrange(&PciSlots::default(), &spec);
            let record = Record {
                is_migrated_clone: false,
                order: spec,
                board: "pc-q35-7.2".to_owned(),
                seats: slots,
            };
            let shared = Some(SharedMemory { memory: 20, clone: 21, is_template });
            arguments(&record, &Accelerator::emulated("test"), &Files { shared, ..Files::default() })
        };
        let template = args(true);
        let clone = args(false);
        let is_shared =
            |args: &[String], suffix| values(args, "-object").iter().any(|value| value.ends_with(suffix));
        assert!(is_shared(&template, "mem-path=/proc/self/fd/20,share=on"), "{template:?}");
        assert!(is_shared(&clone, "mem-path=/proc/self/fd/20,share=off"), "{clone:?}");
        assert_eq!([values(&template, "-incoming"), values(&clone, "-incoming")], [vec![], vec!["defer"]]);
    }
}
