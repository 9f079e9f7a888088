#!/bin/bash
# An earlier release's schedule is adopted, reports a failing destination, and survives wrong clocks.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/common.sh"
. "$(dirname "$0")/../scripts/clocks.sh"

mkdir disk nas
mount -t tmpfs disk disk
mount --bind disk nas
own_clock n1
start n1 "$PHOTON" up --data n1
real_clock
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase

manual=$(query .location create nas/photon)
mv "$manual" "${manual/manual/scheduled}"
query 'map([.state, .complete]) == [["missing", false]]' list

# The file of release 0.2.0, written while the clock was a year ahead.
year=$((365 * 86400))
cat > n1/backup-schedule.json << END
{"settings": {"destination": "$PWD/nas/photon", "every": {"secs": 5, "nanos": 0}, "keep": 2,
  "access": {"passphrase_file": "$PWD/passphrase", "s3":
    {"endpoint": null, "access_key": null, "secret_key_file": null, "region": "us-east-1", "ca": null}}},
 "next_unix_s": $((EPOCHSECONDS + year)), "error": null}
END
eventually test ! -e "${manual/manual/scheduled}"
test ! -e n1/backup-schedule.json
query '.[0] | .only == ["metadata"] and .retention.last == 2' schedules

flock n1 mount -o remount,ro,bind nas
eventually prints 'Read-only file system' findings
refused 'the last scheduled backup failed' backup list
flock n1 umount nas
eventually prints 'is not mounted' findings
refused 'is not mounted' backup create nas/photon
refused 'is not mounted' backup schedule nas/photon
[[ -z $(ls -A nas) ]]
mount --bind disk nas
eventually lacks_finding 'scheduled backup failed'

# The archives from the future expire in the order of writing.
is_ahead=".created_unix_ms / 1000 > now + 86400"
flock n1 bash -c "$(declare -f set_clock); set_clock n1 $((30 * 86400))"
eventually query "any($is_ahead)" list nas/photon
flock n1 bash -c "$(declare -f set_clock); set_clock n1 0"
eventually query "length == 2 and (any($is_ahead) | not)" list nas/photon

# The passphrase file is still read for each backup.
echo 'another horse' > passphrase
eventually backup verify nas/photon
prints 'no scheduled backups' backup unschedule
query 'map(.name) == ["local"]' target list
stop n1 TERM
