# shellcheck shell=bash
# Helpers of the import scenarios.

# make_vma CONFIG DRIVE=FILE...
make_vma() { python3 "$(dirname "$0")/make_vma.py" "$@"; }

# make_ova FIRST_DISK SECOND_DISK: writes the machine `wiki` to stdout.
make_ova() {
    cp "$(dirname "$0")/../../../../../photon/photon-cli/src/vm/import/tests/virtualbox.ovf" wiki.ovf
    qemu-img convert -O vmdk -o subformat=streamOptimized "$1" wiki-disk001.vmdk
    qemu-img convert -O vmdk -o subformat=streamOptimized "$2" wiki-disk002.vmdk
    sha256sum --tag wiki.ovf wiki-*.vmdk > wiki.mf
    tar --format=ustar -c wiki.ovf wiki.mf wiki-*.vmdk
}

# volume_equals VOLUME FILE
volume_equals() { rm -f exported.raw && photon vm volume export "$1" exported.raw && cmp exported.raw "$2"; }

# Prints all resources and files that an import could leave. Callers see only the output, not the status.
inventory() {
    photon -o json vm list | jq '.[].id' || echo 'instances cannot be listed'
    photon -o json vm volume list | jq '.[].id' || echo 'volumes cannot be listed'
    photon -o json image list | jq '.[].id' || echo 'images cannot be listed'
    find n?/plasmavmc/volumes -type f ! -name .probe | sort
}
