#!/bin/bash
# Guests check the hardware for Windows, and measure their limits on disk I/O. Both survive a move and a restore.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

mount --bind /usr/share/zoneinfo/Asia/Tokyo /etc/localtime
up
photon image import guest/disk.qcow2 --name small
join 2
# The test kernel has no SATA driver, so the BIOS reads the CDs. Each prints its name, and reboots after any input.
for name in x y; do
    mkdir $name
    # mov dx, 0x3f8; mov al, NAME; out dx, al; mov dl, 0xfd
    # wait: in al, dx; test al, 1; jz wait; mov al, 0xfe; out 0x64, al; hlt
    printf '\xba\xf8\x03\xb0%s\xee\xb2\xfd\xec\xa8\x01\x74\xfb\xb0\xfe\xe6\x64\xf4' $name > $name/boot
    truncate -s 2K $name/boot
    xorriso -as mkisofs -quiet -o $name.iso -b boot -no-emul-boot $name
    photon image import $name.iso
done
reboot_prints() {
    eventually of setup '.generation == .realized_generation'
    {
        echo
        eventually prints "$1" photon vm log setup || true
        printf '\035'
    } | script -qc '"$PHOTON" vm console setup' /dev/null
    prints "$1" photon vm log setup
}
refused '… --os windows' photon vm launch x setup --cdrom y --disk 1M
photon vm launch x setup --os windows --cdrom y --disk 1M --memory 64M --no-network
photon vm show setup | grep -E '^driver cd +y'
refused 'second CD drive' photon vm update setup --os other
eventually prints x photon vm log setup
photon vm update setup --cdrom ''
reboot_prints xy
photon vm update setup --driver-cdrom x
reboot_prints xyx
photon vm move setup --mode live
reboot_prints xyxx
photon vm delete setup

photon vm launch small web --memory 192M --os windows --node n1 --recovers
eventually inside web true
booted=$(inside web 'cat /proc/sys/kernel/random/boot_id')
clock=$(inside web 'cat /sys/class/rtc/rtc0/since_epoch')
(((clock - EPOCHSECONDS + 1800) / 3600 == 9))

# is_slow SCRIPT: whether the script, which needs 4 s at the limit, takes more than 3 s. is_fast: less than 2 s.
duration_ms() {
    local start=${EPOCHREALTIME/./}
    inside web "$1" >&2 && echo $(((${EPOCHREALTIME/./} - start) / 1000))
}
is_slow() { [ "$(duration_ms "$1" | tee -a durations)" -gt 3000 ]; }
is_fast() { [ "$(duration_ms "$1")" -lt 2000 ]; }
reads='dd if=/dev/vda of=/dev/null bs=4k count=80 iflag=direct'
photon vm update web --disk-iops 20
eventually is_slow "$reads"
photon vm pause web
photon vm resume web
is_slow "$reads"

# A hot-plugged disk shares the limit.
photon vm volume create data --size 64M
photon vm volume attach data web
eventually inside web 'test -b /dev/vdc'
is_slow 'for disk in vda vdc; do dd if=/dev/$disk of=/dev/null bs=4k count=40 iflag=direct & done; wait'

# The limit keeps a request pending at each pause. With an I/O thread, QEMU 10 often loses its interrupt.
for disk in vda vdc; do
    inside web "(dd if=/dev/$disk of=/dev/null bs=4k count=150 iflag=direct && touch /$disk.done) > /dev/null 2>&1 &"
done
for _ in {1..30}; do
    photon vm pause web
    photon vm resume web
done
eventually inside web 'ls /vda.done /vdc.done'

photon vm move web n2 --mode live
is_slow "$reads"

photon vm backup create web
photon vm backup restore "$(photon -o json vm backup list web | jq -r '.[0].id')" copy --off --no-network
of copy '.disk_iops == 20 and .hardware.os == "WINDOWS"'
refused 'disk-iops' photon vm update web --disk-iops 10000001
photon vm update web --disk-iops unlimited
eventually is_fast "$reads"

# The operator's limit applies to the running guest, and the tenant cannot raise it.
writes='dd if=/dev/zero of=/dev/vdc bs=128k count=64 oflag=direct'
tenant default
eventually of web '.reason == ""'
refused 'or unlimited' photon project limit default --instance-disk-mibps 0
photon project limit default --instance-disk-mibps 2
photon project show default | grep -E 'instance disk MiBps +- +2$'
eventually is_slow "$writes"
fails as default project limit default --instance-disk-mibps unlimited
as default vm update web --disk-mibps 1000
is_slow "$writes"
# A replica's checkpoints must not let a deep queue through. One of them may fall into a round.
deep_queue='dd if=/dev/zero of=/dev/vdc bs=1M count=12 conv=fsync'
elapsed_ms=$(duration_ms "$deep_queue; $deep_queue; $deep_queue")
echo "36 MiB of buffered writes at 2 MiB/s took $elapsed_ms ms" > notes
((elapsed_ms > 10000))
photon project limit default --instance-disk-mibps unlimited
eventually is_fast "$writes"

prints "$booted" inside web 'cat /proc/sys/kernel/random/boot_id'
echo "I/O that needs 4000 ms at its limit took $(xargs < durations) ms" >> notes
