#!/bin/bash
# Login and one round trip.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

browse smoke
