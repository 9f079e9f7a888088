#!/bin/bash
# The tutorial by clicking.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

tutorial sh > tutorial.sh
tutorial bash > visit.sh
mirror_debian
browse shop
