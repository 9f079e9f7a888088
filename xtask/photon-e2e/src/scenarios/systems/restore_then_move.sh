#!/bin/bash
# An accepted restore is applied, even if a move is requested before the node has seen either.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

up
join 2
eventually disks_are_settled 2
import_writer
photon vm launch writer web --memory 64M --no-network --node n2 --off
photon vm snapshot create web clean
photon vm start web
eventually prints W photon vm log web
photon vm stop web --now
photon vm export web written.raw
fails grep -q before written.raw

service=$(process n2 'plasmavmc serve')
kill -STOP "$service"
photon vm snapshot restore clean --no-wait
photon vm move web n1 --no-wait
kill -CONT "$service"
eventually of web '(.node // .machine) == "n1" and .state == "OFF"'
photon vm export web restored.raw
grep -q before restored.raw
