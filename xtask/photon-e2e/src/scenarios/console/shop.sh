#!/bin/bash
# The tutorial by clicking.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

tutorial sh > tutorial.sh
tutorial bash > visit.sh
grep ^openssl tutorial.sh | bash 2> openssl.log
cat cert.pem key.pem > shop.pem
mirror_debian
browse shop
