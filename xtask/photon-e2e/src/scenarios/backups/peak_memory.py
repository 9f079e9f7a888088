"""Runs a command, and prints the peak resident memory of its largest process in MiB."""

import resource
import subprocess
import sys

subprocess.run(sys.argv[1:], stdout=sys.stderr, check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss // 1024)
