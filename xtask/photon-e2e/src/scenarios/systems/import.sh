#!/bin/bash
# An OVA and a Proxmox backup with two disks each are imported and boot. Bad files leave nothing behind.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/archives.sh"

python3 - << 'END'
import random
from pathlib import Path

code = bytes.fromhex(
    "31c0 8ed8 8ec0"  # Clear the segment registers.
    "b80102 b90100 ba8100 bb007e cd13"  # Read the first sector of the second disk.
    "be007e baf803 b90c00 fc f36e"  # Write 12 bytes of it to the serial port.
    "f4 ebfd"  # Halt.
)
noise = random.Random(1).randbytes
Path("boot.raw").write_bytes((code.ljust(510, b"\0") + b"\x55\xaa" + noise(1_200_000)).ljust(2 << 20, b"\0"))
Path("data.raw").write_bytes(b"second disk\n".ljust(1 << 20, b"\0") + noise(1536))
END
cat > qemu-server.conf << 'END'
boot: order=ide2;virtio1
cores: 2
ide2: local:iso/setup.iso,media=cdrom
memory: 64
name: shop
net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
net1: virtio=BC:24:11:00:00:02,bridge=vmbr1
ostype: win10
virtio0: local-lvm:vm-100-disk-0
virtio1: local-lvm:vm-100-disk-1
END
make_vma qemu-server.conf virtio0=data.raw virtio1=boot.raw > shop.vma
zstd -q shop.vma
make_ova boot.raw data.raw > wiki.ova
up

eventually prints n1 photon vm node list
refused truncated photon vm import <(head -c -4096 shop.vma)
refused 'gzip failed' photon vm import <(gzip -1 < shop.vma | head -c -4)
refused truncated photon vm import <(head -c 1300000 wiki.ova)
refused 'neither an OVA' photon vm import boot.raw
refused 'photon vm import' photon image import shop.vma.zst
[[ -z $(inventory) ]]

photon vm import wiki.ova
photon vm import shop.vma.zst 2> >(tee report >&2)
eventually prints 'not kept: ide2: the CD local:iso/setup.iso' cat report
of wiki '.memory_mib == 48 and .hardware.disk_bus == "SATA" and [.interfaces[].mac_address] == ["08:00:27:aa:00:01"]'
of shop '.cpus == 2 and .memory_mib == 64 and .hardware.os == "WINDOWS" and .hardware.disk_bus == "VIRTIO"
    and [.interfaces[].mac_address] == ["bc:24:11:00:00:01", "bc:24:11:00:00:02"]'
for name in wiki shop; do
    eventually prints 'second disk' photon vm log $name
    volume_equals "$(of $name '.volumes[0].volume_id')" boot.raw
    volume_equals "$(of $name '.volumes[1].volume_id')" data.raw
    photon vm delete $name
done

# A node that has fallen back to emulation reports it.
doctor() { photon doctor 2>&1 || true; }
if photon -o json vm node list | jq -e 'any(.accelerator == "tcg")'; then
    prints 'instances are emulated' doctor
else
    fails prints 'instances are emulated' doctor
fi
