# shellcheck shell=bash
# Prints the rows of table.txt.
table() { sed -e '/^#/d' -e 's/ | /|/g' "$(dirname "$0")/table.txt"; }
