#!/bin/bash
# Logins with a password and through an OIDC provider.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

browse users
