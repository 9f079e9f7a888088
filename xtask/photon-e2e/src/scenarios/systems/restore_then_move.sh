#!/bin/bash
# An accepted restore is applied, even if a move is requested before the node has seen either.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

up
join 2
eventually disks_are_settled 2
# A boot sector that overwrites sector 4 with zeros, prints W and halts.
printf '\xb8\x01\x03\xb9\x05\x00\xba\x80\x00\xbb\x00\x80\xcd\x13\xb0W\xba\xf8\x03\xee\xf4\xeb\xfd' > writer.raw
truncate -s 510 writer.raw
printf '\x55\xaa' >> writer.raw
truncate -s 2048 writer.raw
printf before >> writer.raw
truncate -s 1M writer.raw
photon image import writer.raw --name writer
photon vm launch writer web --memory 64M --no-network --node n2 --off
photon vm snapshot create web clean
photon vm start web
eventually prints W photon vm log web
photon vm stop web --now
photon vm export web written.raw
fails grep -q before written.raw

service=$(ip netns pids n2 | grep -xFf <(pgrep -f 'plasmavmc serve'))
kill -STOP "$service"
photon vm snapshot restore clean --no-wait
photon vm move web n1 --no-wait
kill -CONT "$service"
eventually of web '(.node // .machine) == "n1" and .state == "OFF"'
photon vm export web restored.raw
grep -q before restored.raw
