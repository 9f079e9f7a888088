#!/bin/sh
# JSON output is unstable. Setting RUSTC_BOOTSTRAP for cargo as a whole would recompile the dependencies.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format=json --document-hidden-items
