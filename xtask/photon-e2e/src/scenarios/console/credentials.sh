#!/bin/bash
# Second factors, and the owners of credentials.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

browse credentials
