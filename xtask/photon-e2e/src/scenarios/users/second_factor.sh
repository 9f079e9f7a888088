#!/bin/bash
# A user sets up an authenticator, and an operator requires and resets it.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
. "$(dirname "$0")/totp.sh"

secret() { grep -oP 'secret=\K\w+' setup.log; }
# set_up COMMAND...: answers with the password, and then with the first code of the secret that it prints.
set_up() {
    : > setup.log
    { cat ada.password && eventually secret && code_of "$(secret)" 0; } | "$@" >> setup.log 2>&1
    mapfile -t recovery_codes < <(grep -xE '\w{8}-\w{8}' setup.log)
    ((${#recovery_codes[@]} == 10))
}
log_in_with() { { cat ada.password && echo "$1"; } | log_in laptop ada; }

up
create_user ada
photon role grant editor --user ada
for context in ada laptop; do log_in $context ada < ada.password; done

set_up by ada user totp enable
has_ended laptop
prints 'password, TOTP' photon user list
refused 'code' log_in laptop ada < ada.password
prints 'code required' from pc https://192.168.1.10:7280/login/LogIn \
    --json "{\"user\": \"ada\", \"password\": \"$(cat ada.password)\", \"begins_totp\": true}"
for code in "$(code_of "$(secret)" 1)" "${recovery_codes[0]}"; do
    log_in_with "$code"
    refused 'code is wrong or was used' log_in_with "$code"
done
from pc https://192.168.1.10:7206/photon.cloud.v1.SecondFactors/ListSecondFactors --oauth2-bearer "$(session_of ada)" --json {} |
    jq -e '.second_factors | map(.recovery_codes_left) == [9]'
fails grep -rF -e "$(secret)" -e "${recovery_codes[0]}" n1
by ada user totp disable <<< "${recovery_codes[1]}"
log_in laptop ada < ada.password

photon user totp require --all
has_ended laptop
refused 'code' log_in laptop ada < ada.password
set_up log_in laptop ada
by laptop net list
refused 'may not' by laptop user totp reset ada

photon user totp require --all --off
photon user totp require ada
photon user totp reset ada
has_ended laptop
refused 'code is wrong' log_in_with "${recovery_codes[0]}"
set_up log_in laptop ada
all_records_are_declared n1
