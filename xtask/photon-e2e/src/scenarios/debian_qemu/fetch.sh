#!/bin/bash
# Unpacks Debian 13's QEMU with its libraries and firmware into qemu/, which can be copied anywhere.
set -euo pipefail
umask 022
mmdebstrap --quiet --variant=extract --include=qemu-system-x86,qemu-utils trixie root
libraries=/usr/lib/x86_64-linux-gnu
mkdir -p qemu/{bin,firmware,lib,libexec}
mv "root$libraries"/{*.so*,qemu} qemu/lib
cp -rL root/usr/share/seabios/*.bin root/usr/share/qemu/{*.bin,*.rom,keymaps} qemu/firmware
for program in qemu-{system-x86_64,img,io,nbd,storage-daemon}; do
    mv "root/usr/bin/$program" qemu/libexec
    # A process is named after the file that it executes.
    ln -s ld-linux-x86-64.so.2 "qemu/lib/$program"
    install "$(dirname "$0")/wrapper.sh" "qemu/bin/$program"
done
# QEMU has no option that stops it from trying the host's modules, which belong to another version.
LC_ALL=C sed -i "s|$libraries/qemu|$libraries/none|" qemu/libexec/*
rm -r root
