#!/bin/sh
# Starts the guest agent, through which `photon apply` does everything else.
until command -v qemu-ga; do
    apt-get update
    apt-get install -y qemu-guest-agent || sleep 10
done
systemctl start qemu-guest-agent
# After a rebuild, the volume has the application and its set-up.
mkdir -p /srv/photon
if mountpoint -q /srv/photon || mount LABEL=photon-app /srv/photon; then
    python3 -B /srv/photon/program set-up
fi
