#!/bin/bash
# A forwarded port and a listener never share a port silently, whichever comes first.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

findings() { photon doctor "$@" 2>&1 || true; }
why() { as shop why tcp://192.168.1.10:81 2>&1 || true; }
lacks() { [[ $("${@:2}") != *"$1"* ]]; }

up
tenant shop
serve pc 80
photon net create public --subnet 10.9.0.0/24 --nat true
guest mail n1 default public 10.9.0.10
photon net group allow default all
photon net forward add mail 25:80 80
eventually prints mail ask far 192.168.1.10:80

refused "port 80/tcp is forwarded to another project's guest" as shop lb create web --listen 80/tcp --member 192.168.1.20:80
lacks mail cat refusal.log
refused 'port 80/tcp is forwarded to guest mail' photon lb create web --listen 80/tcp --member 192.168.1.20:80
as shop lb create web --listen 81/tcp --member 192.168.1.20:80
refused 'the node itself listens on 81' photon net forward add mail 81:80

# The forward arrives while the listener is disabled, so neither can be refused.
as shop lb update web --state off
eventually photon net forward add mail 81:80
as shop lb update web --state on || true
eventually prints 'port 81/tcp is forwarded' why
lacks mail why
eventually prints 'port 81/tcp is forwarded' findings --project shop
photon net forward remove mail 25
photon net forward add mail 26:80
photon net forward remove mail 81
eventually prints pc ask far 192.168.1.10:81
eventually lacks forwarded why
