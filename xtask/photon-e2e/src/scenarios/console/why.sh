#!/bin/bash
# The steps of a request, and their fixes as buttons.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

namespace front
mkdir site
echo open > site/index.html
at front busybox httpd -p 80 -h site
browse why
