# shellcheck shell=bash
# The instance `writer`, and checks of its replica. The scripts set `primary` and `replica` to their nodes.
# shellcheck source=/dev/null disable=SC2154
. "$(dirname "$0")/../scripts/lan.sh"

DISK_BYTES=$((64 << 20))

# The guest stores N in sector N and then prints a newline, for N = 1, 2, ... The BIOS flushes each write.
# The guest also rewrites eight scattered blocks, so that about 1 % of its disk keeps changing.
# The rest is random data.
make_image() {
    python3 - "$DISK_BYTES" > writer.raw << 'END'
import os, sys
code = bytes.fromhex(
    "31c0 8ed8 6631ed"  # ds = 0, n = 0
    "45 6689e9 b442 e83000 392e0080 74f1"  # find the first sector n that does not hold n
    "892e0080 6689e9 b443 e81e00"  # next: write n to it
    "baf803 b00a ee"  # print a newline
    "6689e9 83e107 83c108 66c1e10d b443 e80600"  # write to (8 + n % 8) * 4 MiB
    "fb f4 f4 45 ebd6"  # wait two timer ticks, n += 1, go to next
    "be517c 66894c08 b000 ba8000 cd13 72fe c3"  # subroutine: int 13h on sector ecx; hang on an error
    "1000 0100 0080"  # its disk address packet
)
head = (code.ljust(510, b"\0") + b"\x55\xaa").ljust(8 << 20, b"\0")
sys.stdout.buffer.write(head + os.urandom(int(sys.argv[1]) - len(head)))
END
}

# launch_writer [OPTIONS]
launch_writer() {
    make_image
    photon image import writer.raw --name writer
    rm writer.raw
    # Only replication has ephemeral ports at both ends.
    at "$primary" nft 'add table ip meters; add counter ip meters sent
        add chain ip meters out { type filter hook output priority 0; }
        add rule ip meters out oif != lo tcp sport >= 32768 tcp dport >= 32768 counter name sent'
    photon vm launch writer writer --memory 64M --no-network --recovers --machine "$primary" "$@"
    id=$(of writer .id)
    volume=$(photon -o json vm volume list | jq -er '.[0].id')
    was_copied_in_full 'the launch'
}

file_at() { echo "$1/plasmavmc/volumes/$volume.${2:-qcow2}"; }
console() { echo "$primary/plasmavmc/guests/$id/console.log"; }
acknowledged() { wc -l < "$(console)"; }
has_acknowledged() { (($(acknowledged) >= $1)); }
keeps_writing() { eventually has_acknowledged $(($(acknowledged) + 12)); }
has_copies() { photon -o json vm volume show "$volume" | jq -e ".copies | join(\",\") == \"$1\""; }

# stored FILE [QEMU_IMG_OPTIONS]: prints how many sectors in a row hold their own number.
stored() {
    qemu-img convert -U -f qcow2 -O raw "${@:2}" "$1" content.raw || return
    count_sectors content.raw
}
count_sectors() {
    od -An -v -tu2 -w512 -j512 -N8M "$1" | awk '$1 == NR && count == NR - 1 { count++ } END { print count + 0 }'
}

# Waits for the replica, and compares it with the disk.
# Sets `sent` to the traffic since the previous call, in 0.01 % of the disk.
synchronize() {
    keeps_writing
    eventually has_copies "$replica"
    sent=$(at "$primary" nft -j reset counter ip meters sent | jq ".nftables[1].counter.bytes * 10000 / $DISK_BYTES | floor")
    printf 'after %s, %d.%02d %% of the disk was sent\n' "$1" $((sent / 100)) $((sent % 100)) >> notes
    photon vm pause writer
    qemu-img compare -U "$(file_at "$primary")" "$(file_at "$replica")"
    photon vm resume writer
    keeps_writing
}
has_caught_up() {
    synchronize "$1"
    ((sent <= 300))
}
was_copied_in_full() {
    synchronize "$1"
    ((sent >= 8000))
}
