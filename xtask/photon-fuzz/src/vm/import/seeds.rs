//! Valid archives and settings.

use lightningstor_sigv4::Digest;

use crate::input::{pack, put, tar_attribute, tar_hole, tar_member};

const VIRTUALBOX: &str = include_str!("../../../../../photon/photon-cli/src/vm/import/tests/virtualbox.ovf");
const VMWARE: &str = include_str!("../../../../../photon/photon-cli/src/vm/import/tests/vmware.ovf");

/// The shortest descriptor, so that mutations of an archive mostly hit its headers.
const MINIMAL: &str = "<E><File id='f' href='a%20b.vmdk'/><VirtualSystem><VirtualHardwareSection><Item>\
    <ResourceType>17</ResourceType><HostResource>ovf:/file/f</HostResource></Item></VirtualHardwareSection>\
    </VirtualSystem></E>";

const PROXMOX: &str = "#A %C3%BC\nbios: ovmf\nboot: order=ide2;virtio1\ncores: 2\nsockets: 2\n\
    efidisk0: local:0,efitype=4m,pre-enrolled-keys=1\nide2: local:iso/a.iso,media=cdrom\nmemory: current=512\n\
    name: web.example\nnet0: virtio=BC:24:11:00:00:02,tag=20\nostype: win11\nscsi0: local:1,mbps=5\n\
    scsihw: virtio-scsi-pci\ntpmstate0: local:2\n[PENDING]\ncores: 4\n";

pub(crate) fn ova() -> Vec<Vec<u8>> {
    let descriptor = tar_member("a.ovf", MINIMAL.as_bytes());
    let disk = tar_member("a b.vmdk", b"KDMV");
    let manifest = tar_member("a.mf", format!("SHA256(a b.vmdk)= {}\n", Digest::of(b"KDMV")).as_bytes());
    let long_name = tar_member(&"x".repeat(101), b"");
    let archives = [
        [&descriptor[..], &manifest, &disk].concat(),
        [&descriptor[..], &tar_attribute("size", "4"), &disk, &long_name, &manifest].concat(),
        [descriptor, tar_hole("other.iso", 4_096), tar_hole("a b.vmdk", 4_096)].concat(),
    ];
    archives.iter().map(|archive| pack(archive)).chain([VIRTUALBOX, VMWARE].map(Vec::from)).collect()
}

pub(crate) fn vma() -> Vec<Vec<u8>> {
    const BLOBS_OFFSET: u32 = 12_288;
    const EXTENT_OFFSET: usize = 12_800;
    let mut file = b"VMA\0\0\0\0\x01".to_vec();
    put(&mut file, 48, [BLOBS_OFFSET, 512, BLOBS_OFFSET + 512].map(u32::to_be_bytes).as_flattened());
    let blobs = [
        (2_044, "qemu-server.conf\0"),
        (3_068, "name: web\n"),
        (4_128, "drive-sata0\0"),
        (4_160, "vmstate\0"),
    ];
    let mut position = 1_u32;
    for (pointer, blob) in blobs {
        let length = u16::try_from(blob.len()).unwrap();
        put(&mut file, pointer, &position.to_be_bytes());
        put(
            &mut file,
            (BLOBS_OFFSET + position) as usize,
            &[&length.to_le_bytes(), blob.as_bytes()].concat(),
        );
        position += 2 + u32::from(length);
    }
    // The disk has a cluster and a sector. Its second cluster comes first, and has one block of data.
    put(&mut file, 4_136, &66_048_u64.to_be_bytes());
    put(&mut file, 4_168, &1_u64.to_be_bytes());
    put(&mut file, EXTENT_OFFSET, b"VMAE\0\0\0\x01");
    put(&mut file, EXTENT_OFFSET + 40, b"\0\x01\0\x01\0\0\0\x01\0\0\0\x01\0\0\0\0");
    put(&mut file, EXTENT_OFFSET + 512, b"data");
    file.resize(EXTENT_OFFSET + 512 + 4_096, 0);
    vec![pack(&file), PROXMOX.into()]
}
