#!/bin/bash
# A whole cloud and its clients run on the oldest supported CPU: FlareDB, TLS, S3 and a backup.
# It opens data that the host's CPU wrote, and the host's CPU then opens its data and restores its backup.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
. "$(dirname "$0")/../total_loss/data.sh"
. "$(dirname "$0")/../isolation/system_project.sh"

# The CRCs are the check values of their specifications.
check_checksums_and_encryption() {
    local checksum
    photon --output json storage key create > key.json
    printf 123456789 > digits
    for checksum in crc32:y/Q5Jg== crc32c:4waSgw== crc64nvme:rosUhgp5mIg=; do
        prints 200 s3_status key.json files/digits --upload-file digits -H "x-amz-checksum-$checksum"
    done
    prints 200 s3_status key.json files/sealed --upload-file large -H 'x-amz-server-side-encryption: AES256' \
        -H "Content-MD5: $(openssl md5 -binary large | base64)"
    has files/sealed large
}

start old "$PHOTON" up --data old
back_up old 300000
stop old KILL

use_oldest_cpu
# An unoptimized build starts slowly under emulation.
WITHIN=600 start old "$PHOTON" up --data old
use_host_cpu
photon status --wait-s 600
is_emulated old
use_oldest_cpu
is_restored 127.0.0.1
check_checksums_and_encryption
photon backup create local --data old
use_host_cpu
# A process that died of an illegal instruction would have been restarted.
omits crashed photon status --wait-s 120
stop old KILL

start old "$PHOTON" up --data old
has files/newer large
has files/sealed large
stop old TERM

photon restore repository --data new
start new "$PHOTON" up --data new
has files/newer large
has files/sealed large
stop new TERM
