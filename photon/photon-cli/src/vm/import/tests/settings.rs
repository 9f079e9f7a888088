//! Tests of the translation from Proxmox and OVF settings to an instance.

use anyhow::Result;
use clap::Parser;
use expect_test::expect;

use super::{VIRTUALBOX, VMWARE};
use crate::vm::import::{Import, guest::Guest, ovf, plan::Plan, proxmox};

const PROXMOX: &str = "\
#Accounts%3A 100% B%C3%BCro
agent: 1
bios: ovmf
boot: order=ide2;scsi1;net0
cipassword: secret
cores: 4
cpu: host
efidisk0: local-lvm:vm-100-disk-0,efitype=4m,pre-enrolled-keys=1,size=4M
hostpci0: 0000:01:00
ide0: none,media=cdrom
ide1: local-lvm:vm-100-cloudinit,media=cdrom
ide2: local:iso/virtio-win.iso,media=cdrom,size=708140K
memory: current=8192
name: accounts.example.org
net10: virtio=BC:24:11:00:00:0A,bridge=vmbr1
net2: virtio=BC:24:11:00:00:02,bridge=vmbr0,tag=20
numa: 0
ostype: win11
parent: before-update
scsi0: local-lvm:vm-100-disk-1,discard=on,mbps_wr=50,size=1G
scsi1: local-lvm:vm-100-disk-2,iothread=1,size=2G
scsi2: local-lvm:vm-100-disk-4,backup=0,size=8G
scsihw: virtio-scsi-single
sockets: 2
tpmstate0: local-lvm:vm-100-disk-3,size=4M,version=v2.0
#qmdump#map:scsi0:drive-scsi0:local-lvm:raw:

[PENDING]
cores: 16

[before-update]
#The snapshot's description
bios: seabios
memory: 1024
net3: e1000=BC:24:11:00:00:03,bridge=vmbr0
";

#[derive(Debug, Parser)]
struct TestCli {
    #[command(flatten)]
    import: Import,
}

fn plan(mut guest: Guest, args: &str) -> Result<String> {
    let cli = TestCli::try_parse_from(["import", "file"].into_iter().chain(args.split_whitespace()))?;
    let request = cli.import.into_request(String::new(), &mut guest)?;
    let mut lines = Plan::new(request, guest).lines();
    lines.retain(|(_, value)| !value.is_empty());
    Ok(lines.iter().map(|(label, value)| format!("{label}: {value}\n")).collect())
}

fn from_proxmox(config: &str) -> Guest {
    let drives =
        [("efidisk0", 4 << 20), ("scsi0", 1 << 30), ("scsi1", 2 << 30), ("tpmstate0-backup", 4 << 20)];
    proxmox::parse(config, &drives.map(|(name, bytes)| (name.to_owned(), bytes)).into()).unwrap()
}

fn from_ovf(descriptor: &str) -> Guest {
    ovf::parse(descriptor).unwrap().0
}

#[test]
fn proxmox_startup_becomes_order_delay_and_timeout() {
    for (startup, args, expected) in [
        ("order=3,up=30,down=300", "", [Some(3), Some(30), Some(300)]),
        ("0,down=9999", "", [Some(1), None, None]),
        ("order=3,up=30", "--start-order 7", [Some(7), Some(30), None]),
    ] {
        let mut guest = from_proxmox(&format!("startup: {startup}\n{PROXMOX}"));
        let cli =
            TestCli::try_parse_from(["import", "file"].into_iter().chain(args.split_whitespace())).unwrap();

        let request = cli.import.into_request(String::new(), &mut guest).unwrap();

        assert_eq!(
            [request.start_order, request.start_delay_s, request.shutdown_timeout_s],
            expected,
            "{startup}"
        );
        assert_eq!(guest.not_kept.contains(&"startup: down=9999".to_owned()), startup.contains("9999"));
    }
}

#[test]
fn proxmox_guest_uses_current_settings_and_lists_the_rest() {
    expect![[r#"
        instance: accounts
        description: Accounts: 100% Büro
        cpus: 8
        memory: 8 GiB
        hardware: for windows, secure-boot with tpm, boots disk first, sata disks, virtio network, cpu auto
        disk: scsi1, 2 GiB
        disk: scsi0, 1 GiB
        disk: efidisk0, 528 KiB
        interface: bc:24:11:00:00:02
        interface: bc:24:11:00:00:0a
        not kept: pending changes
        not kept: snapshot before-update
        not kept: cipassword
        not kept: cpu: host
        not kept: hostpci0: 0000:01:00
        not kept: ide1: the cloud-init drive; use --user-data and --key
        not kept: ide2: the CD local:iso/virtio-win.iso; import it as an image and use --cdrom
        not kept: net2: bridge=vmbr0,tag=20
        not kept: net10: bridge=vmbr1
        not kept: scsi0: mbps_wr=50
        not kept: scsi2: the disk local-lvm:vm-100-disk-4, which is not in the backup
        not kept: the TPM's contents: a disk that it unlocks needs its recovery key
        not kept: the virtio-scsi-single disk controller: the disks are on sata
    "#]]
    .assert_eq(&plan(from_proxmox(PROXMOX), "").unwrap());
}

#[test]
fn old_proxmox_settings_get_proxmox_defaults() {
    let config =
        "bios: ovmf\nboot: cdn\nbootdisk: scsi1\nefidisk0: local:0,size=128K\nscsihw: virtio-scsi-pci";
    expect![[r#"
        instance: old
        cpus: 1
        memory: 512 MiB
        hardware: uefi, boots disk first, virtio disks, virtio network, cpu auto
        disk: scsi1, 2 GiB
        disk: scsi0, 1 GiB
        not kept: UEFI variables: boot entries and Secure Boot keys are reset
        not kept: the virtio-scsi-pci disk controller: the disks are on virtio
    "#]]
    .assert_eq(&plan(from_proxmox(config), "old").unwrap());
    assert!(plan(from_proxmox(config), "").unwrap_err().to_string().contains("FILE NAME"));
}

#[test]
fn options_override_the_file() {
    for (args, expected) in [
        ("--cpus 2 --memory 1G", "cpus: 2\nmemory: 1 GiB"),
        ("--disk 5G", "scsi1, 5 GiB"),
        ("--firmware uefi", "not kept: UEFI variables"),
        ("--firmware bios", "the TPM, which needs UEFI"),
        ("--no-tpm --os other", "hardware: secure-boot, boots disk first, virtio disks"),
        ("--new-macs", "interface: new MAC address\ninterface: new MAC address"),
        ("--network shop", "not kept: network adapter 2"),
        ("--network a,mac=02:00:00:00:00:01 --network b", "00:01\ninterface: bc:24:11:00:00:0a"),
    ] {
        let output = plan(from_proxmox(PROXMOX), args).unwrap();
        assert!(output.contains(expected), "{args}: {output}");
    }
    assert!(plan(from_proxmox(PROXMOX), "--disk 1G").unwrap_err().to_string().contains("cannot shrink"));
}

#[test]
fn vmware_descriptor_uses_its_default_option() {
    expect![[r#"
        instance: mail-server
        description: Mail & calendar
        cpus: 8
        memory: 4 GiB
        hardware: for windows, secure-boot with tpm, boots disk first, sata disks, e1000 network, cpu auto
        disk: Mail%20server-1.vmdk.gz, 64 GiB
        disk: vmdisk2, 512 MiB
        interface: 00:50:56:aa:00:01
        interface: new MAC address
        not kept: deployment options other than large
        not kept: CD/DVD drive 1: the CD; import it as an image and use --cdrom
        not kept: adapter 1: the connection to "VM Network"
        not kept: adapter 2: the connection to "DMZ"
        not kept: VMware settings: nestedHVEnabled
        not kept: MAC addresses that the export left out; use --network NETWORK,mac=ADDRESS
        not kept: OVF properties: spool
        not kept: UEFI variables: boot entries and Secure Boot keys are reset
        not kept: the TPM's contents: a disk that it unlocks needs its recovery key
        not kept: the pvscsi disk controller: the disks are on sata
        not kept: the vmxnet3 network adapter model: all adapters are e1000
    "#]]
    .assert_eq(&plan(from_ovf(VMWARE), "").unwrap());
    assert!(!from_ovf(&VMWARE.replace("windows2019srv", "darwin19")).is_windows);
}

#[test]
fn virtio_is_chosen_among_alternative_devices() {
    let descriptor = VMWARE.replace("VirtualSCSI", "lsilogic virtio").replace("VmxNet3", "VMXNET3 virtio");
    let guest = from_ovf(&descriptor);
    assert_eq!(guest.controller, "virtio");
    assert_eq!(guest.nics[0].model, "virtio");
}

#[test]
fn virtualbox_section_supplies_firmware_and_mac() {
    let uefi = r#"<Firmware type="EFI"/><TrustedPlatformModule type="v2_0"/>"#;
    let descriptor = VIRTUALBOX.replace("<Firmware/>", uefi).replace("Debian_64", "Windows11_64");
    expect![[r#"
        instance: wiki
        cpus: 1
        memory: 48 MiB
        hardware: for windows, uefi with tpm, boots disk first, sata disks, virtio network, cpu auto
        disk: wiki-disk001.vmdk, 2 MiB
        disk: wiki-disk002.vmdk, 1 MiB
        interface: 08:00:27:aa:00:01
        not kept: the device "sound"
        not kept: adapter 1: the connection to "NAT"
        not kept: the port forwarding rule "ssh"
        not kept: UEFI variables: boot entries and Secure Boot keys are reset
        not kept: the TPM's contents: a disk that it unlocks needs its recovery key
    "#]]
    .assert_eq(&plan(from_ovf(&descriptor), "").unwrap());
}

#[test]
fn unusable_descriptors_are_rejected() {
    let nested = "<a>".repeat(100);
    for (from, to, expected) in [
        ("</Envelope>", "", "not closed"),
        ("<Firmware/>", nested.as_str(), "levels"),
        ("Debian_64", "&external;", "cannot be parsed"),
        ("Debian_64", "Debian_arm64", "ARM"),
        ("</Envelope>", "<VirtualSystem/></Envelope>", "several virtual machines"),
        ("MegaBytes", "byte * 2^99", "not a size"),
        ("/disk/vmdisk2", "/disk/other", "not in the DiskSection"),
        ("/disk/vmdisk2", "/disk/vmdisk1", "two disks"),
        ("<Disk ", "<Disk ovf:parentRef='base' ", "parent disk"),
        ("<File ", "<File ovf:chunkSize='512' ", "split"),
    ] {
        let message = format!("{:#}", ovf::parse(&VIRTUALBOX.replace(from, to)).unwrap_err());
        assert!(message.contains(expected), "{to}: {message}");
    }
}
