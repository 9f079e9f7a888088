#!/bin/bash
# What a project file manages, in the console.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

cat > app.toml << 'END'
name = "store"
network.back.subnet = "10.9.0.0/24"
bucket.media = {}
access-key.uploads.secret-file = "uploads.json"
END
photon apply app.toml --yes
photon net create manual --subnet 10.8.0.0/24
browse project-files
