# shellcheck shell=sh
# Makes everything in a small computer that is not on its disk: busybox, the MODULES of KERNEL that it needs, and whatever else is named: programs
# with their libraries, and folders, which are at the same place. All of it is in its memory, and gone with its power.
set -eu
kernel=$1 modules=$2
shift 2
rm -rf root
mkdir -p root/bin root/dev root/proc root/programs root/run root/sys root/tmp
cp "$(command -v busybox)" root/bin/busybox
cp init.sh root/init
chmod +x root/init
for thing; do
    if [ -d "$thing" ]; then
        cp --parents -r -t root "$thing"
        continue
    fi
    strip -o "root/programs/${thing##*/}" "$thing"
    ldd "$thing" | grep -o '/[^ ]*' | xargs cp --parents -L -t root
done
folder=$(find "$kernel" -path '*/lib/modules/*' -prune)
version=${folder##*/}
mkdir -p "root/lib/modules/$version"
# shellcheck disable=SC2086 # They are patterns.
(cd "$folder" && tar -c modules.builtin $modules) | tar -x -C "root/lib/modules/$version"
busybox depmod -b root "$version"
(cd root && find . | busybox cpio -o -H newc) > initramfs
rm -r root
