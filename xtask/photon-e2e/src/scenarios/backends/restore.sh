#!/bin/bash
# The recovery scenario of the same name, with the services on ChainFire.
METADATA=chainfire exec bash "$(dirname "$0")/../recovery/restore.sh"
