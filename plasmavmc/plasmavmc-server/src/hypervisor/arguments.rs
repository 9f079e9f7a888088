//! QEMU's command line. Pure.
//!
//! A guest has what is said here and nothing else: no configuration file and no default device. Its process opens no files:
//! it gets them open, under numbers that are the same there, and may neither start programs nor become another user.

use std::os::fd::RawFd;

use serde_json::{Value, json};

use super::{
    accelerator::Accelerator,
    guest_spec::{Boot, GuestSpec},
    parts, peripherals,
    record::{PORTS_OF_A_DEVICE, Record, Seats},
};

const SANDBOX: &str = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny";
/// What else the computer could have, and guests do not need.
const ABSENT: &str = "usb=off,smbus=off,vmport=off,dump-guest-core=off";
/// Devices that stay, by their places. Those that can go have ports before them.
const SERIAL_PORTS: &str = "1c";
const RANDOM_NUMBERS: &str = "1d";

/// Memory that is a file, and the socket by which its guest is told who it is, if it is a clone.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) memory: RawFd,
    pub(super) clone: RawFd,
    /// The guest gives it to others. Otherwise it is a clone.
    pub(super) is_given: bool,
}

/// The open files that a guest is started with, by their numbers.
#[derive(Debug, Default)]
pub(super) struct Files {
    /// Sockets at which its process listens.
    pub(super) monitor: RawFd,
    pub(super) console: RawFd,
    pub(super) agent: RawFd,
    /// What it writes to its console.
    pub(super) log: RawFd,
    pub(super) kernel: Option<RawFd>,
    pub(super) initrd: Option<RawFd>,
    /// As they are ordered, each with its base.
    pub(super) disks: Vec<(RawFd, Option<RawFd>)>,
    pub(super) nics: Vec<RawFd>,
    pub(super) seed: Option<RawFd>,
    /// Absent: the guest has its memory to itself.
    pub(super) shared: Option<Shared>,
    pub(super) cdrom: Option<RawFd>,
    /// The code of UEFI.
    pub(super) firmware: Option<RawFd>,
    pub(super) tpm: Option<RawFd>,
    /// One for each network interface, or none.
    pub(super) vhosts: Vec<RawFd>,
    /// What this node's file system and QEMU can do.
    pub(super) has_direct_io: bool,
    pub(super) exits_on_panic: bool,
}

/// Words of a command line.
#[derive(Debug, Default)]
pub(super) struct Words(Vec<String>);

/// What QEMU is started with.
pub(super) fn arguments(record: &Record, accelerator: &Accelerator, files: &Files) -> Vec<String> {
    let Record { order, board, seats, is_migrated_clone } = record;
    let is_clone = files.shared.is_some() || *is_migrated_clone;
    let mut words = Words::default();
    words.0.extend(["-nodefaults", "-no-user-config"].map(str::to_owned));
    // By these, whoever looks at the machine's processes knows which one it is.
    words.add("-name", format!("guest={}.{}", order.id, order.epoch));
    words.add("-uuid", order.id.to_string());
    words.add("-sandbox", SANDBOX);
    words.add("-object", format!("throttle-group,id={}", parts::UNLIMITED));
    let backend = if is_clone { ",memory-backend=memory" } else { "" };
    words.add("-machine", format!("{board},{ABSENT},{}{backend}", peripherals::machine_options(order)));
    words.add("-accel", accelerator.option(order.memory_mib));
    words.add("-cpu", peripherals::cpu(order, accelerator));
    words.add("-smp", format!("cpus={}", order.cpus));
    words.add("-m", format!("size={}M", order.memory_mib));
    words.add("-display", "none");
    words.0.extend(order.begins_paused.then(|| "-S".to_owned()));
    words.sockets(files);
    words.memory(order, files);
    words.boot(order, files);
    if *is_migrated_clone {
        words.add("-object", format!("memory-backend-ram,id=memory,size={}M", order.memory_mib));
        words.add("-chardev", "null,id=clone");
    }
    if order.migration.is_some() {
        words.add("-incoming", "defer");
    }
    if let Some(hardware) = &order.hardware {
        words.peripherals(hardware, files);
    }
    words.ports(seats);
    words.disks(order, seats, files);
    words.nics(order, seats, files);
    words.device(&json!({ "driver": "virtio-serial-pci", "addr": SERIAL_PORTS }));
    words
        .device(&json!({ "driver": "virtserialport", "chardev": "agent", "name": "org.qemu.guest_agent.0" }));
    if is_clone {
        words.device(&json!({ "driver": "virtserialport", "chardev": "clone", "name": "photon.clone" }));
    }
    words.device(&json!({ "driver": "virtio-rng-pci", "addr": RANDOM_NUMBERS }));
    words.0
}

impl Words {
    pub(super) fn add(&mut self, option: &str, value: impl Into<String>) {
        self.0.extend([option.to_owned(), value.into()]);
    }

    /// All devices are in JSON: QEMU makes others first, whatever stands first.
    pub(super) fn device(&mut self, device: &Value) {
        self.add("-device", device.to_string());
    }

    /// Lets QEMU open a file by a name, once for each way in which it wants to have it.
    pub(super) fn file(&mut self, number: RawFd) -> String {
        self.add("-add-fd", format!("fd={number},set={number}"));
        format!("/dev/fdset/{number}")
    }

    fn sockets(&mut self, files: &Files) {
        let log = self.file(files.log);
        let listens = "server=on,wait=off";
        self.add("-chardev", format!("socket,id=monitor,fd={},{listens}", files.monitor));
        self.add("-mon", "chardev=monitor,mode=control");
        self.add(
            "-chardev",
            format!("socket,id=console,fd={},{listens},logfile={log},logappend=on", files.console),
        );
        self.add("-serial", "chardev:console");
        self.add("-chardev", format!("socket,id=agent,fd={},{listens}", files.agent));
    }

    /// A clone writes to its own copies of pages, and waits until it is told what its devices were.
    fn memory(&mut self, order: &GuestSpec, files: &Files) {
        let Some(Shared { memory, clone, is_given }) = &files.shared else { return };
        let (size, share) = (order.memory_mib, if *is_given { "on" } else { "off" });
        let file = format!("mem-path=/proc/self/fd/{memory},share={share}");
        self.add("-object", format!("memory-backend-file,id=memory,size={size}M,{file}"));
        self.add("-chardev", format!("socket,id=clone,fd={clone},server=on,wait=off"));
        if !is_given {
            self.add("-incoming", "defer");
        }
    }

    fn boot(&mut self, order: &GuestSpec, files: &Files) {
        let Boot::Kernel { arguments, .. } = &order.boot else { return };
        // What loads these knows nothing of files that are open.
        let path = |number: RawFd| format!("/proc/self/fd/{number}");
        for (option, number) in [("-kernel", files.kernel), ("-initrd", files.initrd)] {
            if let Some(number) = number {
                self.add(option, path(number));
            }
        }
        self.add("-append", arguments.as_str());
    }

    /// The ports of devices that can come and go.
    fn ports(&mut self, seats: &Seats) {
        for seat in 0..seats.ports() {
            let (device, function) = (seat / PORTS_OF_A_DEVICE + 1, seat % PORTS_OF_A_DEVICE);
            self.device(&json!({
                "driver": "pcie-root-port",
                "id": parts::seat_name(seat),
                "addr": format!("{device:x}.{function}"),
                "multifunction": function == 0,
                "chassis": seat + 1,
                "port": seat,
            }));
        }
    }

    fn disks(&mut self, order: &GuestSpec, seats: &Seats, files: &Files) {
        let mut index = 0;
        for (disk, (own, base)) in order.disks.iter().zip(&files.disks) {
            let (own, base) = (self.file(*own), base.map(|base| self.file(base)));
            for node in parts::nodes(disk, &own, base.as_deref(), files.has_direct_io) {
                self.add("-blockdev", node.to_string());
            }
            let seat = seats.of(disk.id).unwrap_or_default();
            // A kernel that is given has the place before the first.
            let devices = match &order.hardware {
                _ if order.is_firmware(disk.id) => continue,
                Some(hardware) if hardware.has_sata_disks => vec![peripherals::sata_disk(disk.id, index)],
                Some(_) => parts::disk_devices(disk, seat, Some(index + peripherals::FIRST_DISK), true),
                None => parts::disk_devices(disk, seat, Some(index + 1), false),
            };
            devices.iter().for_each(|device| self.device(device));
            index += 1;
        }
        if let Some(seed) = files.seed {
            let (node, device) = parts::seed_parts(&self.file(seed), seats.seed());
            self.add("-blockdev", node.to_string());
            self.device(&device);
        }
    }

    fn nics(&mut self, order: &GuestSpec, seats: &Seats, files: &Files) {
        for (index, (nic, file)) in order.nics.iter().zip(&files.nics).enumerate() {
            self.add(
                "-netdev",
                parts::link(nic.port, &file.to_string(), files.vhosts.get(index).map(RawFd::to_string))
                    .to_string(),
            );
            self.device(&match &order.hardware {
                Some(hardware) if hardware.has_e1000 => peripherals::e1000(nic, index),
                _ => parts::nic_device(nic, seats.of(nic.port).unwrap_or_default()),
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
    fn values<'a>(words: &'a [String], option: &str) -> Vec<&'a str> {
        let pairs = words.iter().zip(words.iter().skip(1));
        pairs.filter(|(word, _)| *word == option).map(|(_, value)| value.as_str()).collect()
    }

    #[test]
    fn command_line_has_all_that_is_ordered_and_names_no_file() {
        let mut order = examples::order();
        let base = Some((PathBuf::from("/images/debian"), Format::Raw));
        order.disks = vec![Disk { path: "/volumes/a".into(), base, ..examples::disk(Uuid::now_v7()) }];
        order.nics = vec![examples::nic(Uuid::now_v7())];
        let (kernel, initrd) = (PathBuf::from("/images/vmlinuz"), None);
        order.boot = Boot::Kernel { kernel, initrd, arguments: "console=ttyS0 quiet".to_owned() };
        let seats = Seats::arrange(&Seats::default(), &order);
        let record = Record { is_migrated_clone: false, order, board: "pc-q35-7.2".to_owned(), seats };
        let files = Files {
            cdrom: None,
            firmware: None,
            tpm: None,
            vhosts: Vec::new(),
            has_direct_io: false,
            exits_on_panic: false,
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
        let words = arguments(&record, &Accelerator::emulated("tests want it"), &files);
        let id = record.order.id;
        assert_eq!(values(&words, "-name"), [format!("guest={id}.3")]);
        assert_eq!(values(&words, "-accel"), ["tcg,tb-size=64"]);
        assert_eq!(values(&words, "-kernel"), ["/proc/self/fd/14"]);
        assert_eq!(values(&words, "-append"), ["console=ttyS0 quiet"]);
        let open = [13, 16, 17, 19].map(|number| format!("fd={number},set={number}"));
        assert_eq!(values(&words, "-add-fd"), open);
        assert!(
            !words.iter().any(|word| word.contains("/images/") || word.contains("/volumes/")),
            "{words:?}"
        );
        let devices = values(&words, "-device");
        let is = |driver: &str| devices.iter().filter(|device| device.contains(driver)).count();
        assert_eq!([is("pcie-root-port"), is("virtio-blk-pci"), is("virtio-net-pci")], [8, 2, 1]);
    }

    #[test]
    fn clones_keep_what_they_write_and_wait_for_their_devices() {
        let words = |is_given| {
            let order = examples::order();
            let seats = Seats::arrange(&Seats::default(), &order);
            let record = Record { is_migrated_clone: false, order, board: "pc-q35-7.2".to_owned(), seats };
            let shared = Some(Shared { memory: 20, clone: 21, is_given });
            arguments(&record, &Accelerator::emulated("tests want it"), &Files { shared, ..Files::default() })
        };
        let (template, clone) = (words(true), words(false));
        let is_shared = |words: &[String], how| values(words, "-object").iter().any(|it| it.ends_with(how));
        assert!(is_shared(&template, "mem-path=/proc/self/fd/20,share=on"), "{template:?}");
        assert!(is_shared(&clone, "mem-path=/proc/self/fd/20,share=off"), "{clone:?}");
        assert_eq!([values(&template, "-incoming"), values(&clone, "-incoming")], [vec![], vec!["defer"]]);
    }
}
