#!/bin/bash
# A target that hangs is reported, and blocks neither another target nor a restore. A slow backup is no stall.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/common.sh"

start n1 "$PHOTON" up --data n1
photon storage bucket create photos
put_random photos cat.jpg 2M
add_target nas nas
add_target usb usb
refused 'whole days' backup schedule usb --every 1h --at 02:30
refused 'time zone' backup schedule usb --at 02:30 --time-zone Mars/Olympus
refused 'at least 1KiB' backup schedule usb --rate-limit 10
refused 'need a target' backup schedule ./archives --at 02:30 --passphrase-file passphrase

at=$(TZ=Asia/Tokyo date --date '3 hours' +%H:%M)
TZ=Asia/Tokyo backup schedule usb --at "$at" --rate-limit 100KiB --stall-timeout 10s
query '.[0] | .last_result.duration_ms > 19000 and .due_in_s > 10000 and .due_in_s < 10800' schedules
prints "1d at $at Asia/Tokyo" backup schedules

backup schedule usb --name often --every 15s --only metadata
backup schedule nas --every 15s --only metadata --stall-timeout 10s
# Opening a FIFO blocks.
flock n1 sh -c 'mv nas/config config && mkfifo nas/config'
eventually eval "backup schedules | grep '^nas .*running'"
photon restore usb --bucket photos --as copy --data n1
has copy/cat.jpg cat.jpg
eventually prints 'no progress for 10 s' findings
latest=$(query '.[-1].name' list usb)
eventually query ".[-1].name != \"$latest\"" list usb
refused 'no progress for 2 s' backup verify nas --stall-timeout 2s

mv config nas/config
eventually lacks_finding backup-failed
stop n1 TERM
