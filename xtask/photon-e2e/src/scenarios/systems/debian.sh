#!/bin/bash
# Debian with cloud-init boots by BIOS, by UEFI with Secure Boot and a TPM, and as a clone. The last two also migrate.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

export WITHIN=600
up
photon image import debian.qcow2
ssh-keygen -qt ed25519 -N '' -f ada
# As PuTTY and PowerShell save them.
ssh-keygen -ef ada.pub | iconv -t UTF-16 > ada.txt
printf '#cloud-config\r\nwrite_files: [{path: /greeting, content: hello}]\r\nssh_genkeytypes: [ed25519]\r\n' | iconv -t UTF-16 > user-data
photon vm key import ada.txt
launch() { photon vm launch "$@" --key ada --user-data user-data --machine n1; }
remote() { photon vm ssh "debian@$1" -- -i ada -o BatchMode=yes "$2"; }
is_set_up() { eventually prints "$1 hello" remote "$1" 'echo "$(hostname) $(cat /greeting)"'; }
migrates() {
    local before
    before=$(remote "$1" 'cat /proc/sys/kernel/random/boot_id')
    photon vm move "$1" --mode live
    prints "$before" remote "$1" 'cat /proc/sys/kernel/random/boot_id'
}

launch debian bios --memory 2G
launch debian uefi --memory 2G --firmware secure-boot --tpm
is_set_up bios
remote bios 'test ! -e /sys/firmware/efi'
photon vm delete bios
photon vm template create base debian --memory 2G --ready login:
is_set_up uefi
launch template:base clone
of clone '.reason == ""'
join 2

# Its variables and its TPM stay through a migration and a restart.
variable=/sys/firmware/efi/efivars/Test-0e7a1bd2-3a64-4d57-9a0c-5f3c1e8b7d42
prints 'Secure boot enabled' inside uefi dmesg
inside uefi "printf '\7\0\0\0kept' > $variable; test -e /sys/firmware/acpi/tables/TPM2"
migrates uefi
photon vm restart uefi

is_set_up clone
prints systemd inside clone 'journalctl -q'
migrates clone
eventually prints kept inside uefi "tail -c 4 $variable"
test -s n2/plasmavmc/volumes/*.tpm
