#!/bin/bash
# Opens the data directory that a release wrote.
# shellcheck source=/dev/null
. "$(dirname "$0")/recorded.sh"

# Prints the recorded audit entries that the cloud lacks, and fails if there are any.
has_audit_entries() {
    photon audit --all --csv > audit.csv
    ! grep --invert-match --fixed-strings --line-regexp --file audit.csv "${released:?}/audit.csv"
}

unpack cloud backups
start_cloud
if has_records_of_0_5; then check_pending_expiry; fi
check_cloud
prints ' 200' list_networks "$(cat "$released/ada.session")"
eventually has_audit_entries
all_records_are_declared /srv/photon
stop cloud TERM
