#!/bin/bash
# The audit log's page.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

browse audit
