#!/bin/bash
# Fixes as buttons, badges, the project overview and backup targets.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

namespace front
namespace back
serve front 80
browse fixes
