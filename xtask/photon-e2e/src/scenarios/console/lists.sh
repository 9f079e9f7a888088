#!/bin/bash
# Projects in URLs, sorting, bulk actions and searching.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

browse lists
