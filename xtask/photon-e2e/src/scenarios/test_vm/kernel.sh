# shellcheck shell=sh
# Unpacks Debian's kernel for virtual machines into this folder. It is not installed: a kernel that is becomes the one that the
# machine itself starts with next.
set -eu
package=$(apt-cache depends linux-image-cloud-amd64 | awk '$1 == "Depends:" { print $2; exit }')
[ -n "$package" ] || { echo "apt knows no linux-image-cloud-amd64; type: sudo apt-get update" >&2; exit 1; }
apt-get -qq download "$package"
dpkg-deb -x "$package"_*.deb .
rm "$package"_*.deb
mv boot/vmlinuz-* vmlinuz
