#!/bin/bash
# Access control, and the forms that the tutorial does not use.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

browse access
browse forms
