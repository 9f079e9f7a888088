# shellcheck shell=bash
# PlasmaVMC's quotas of vCPUs, memory, volume space and image space.

capacity_launch() { as "$1" vm launch blank "$2" --cpus 2 --memory 64M --no-network --off; }
head -c 1M /dev/urandom > blank.raw
as b image import blank.raw --format raw --name blank
capacity_launch b first

photon project limit b --cpus 2
refused 'may have 2 processors' capacity_launch b second
photon project limit b --cpus 10000 --memory 64M
refused 'may have 64 MiB of memory' capacity_launch b second
photon project limit b --cpus 2 --volume-space 1G --image-space 1G
refused 'may have 1 GiB of volumes' as b vm volume create second --size 1G
refused 'may have 1 GiB of images' as b image import blank.raw --format raw --name second
as a image import blank.raw --format raw --name blank
capacity_launch a first
unaffected 'vCPUs, memory, volume space and image space'

for project in a b; do
    as $project vm delete first
    as $project image delete blank
done
photon project limit b --cpus 10000 --memory 16T --volume-space 1024T --image-space 10000G
