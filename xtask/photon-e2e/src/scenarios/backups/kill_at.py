"""kill_at.py PATTERN CHANGES COMMAND...: kills a command once the files that match have changed so often.

Prints `killed`, or `finished` if the command succeeded first.
"""

import glob
import os
import signal
import subprocess
import sys
import time


def main() -> None:
    pattern = sys.argv[1]
    remaining = int(sys.argv[2])
    before = set(glob.glob(pattern))
    with subprocess.Popen(sys.argv[3:], stdout=sys.stderr, start_new_session=True) as process:
        while process.poll() is None:
            current = set(glob.glob(pattern))
            remaining -= len(current ^ before)
            before = current
            if remaining <= 0:
                os.killpg(process.pid, signal.SIGKILL)
                break
            time.sleep(0.001)
    assert process.returncode in (0, -signal.SIGKILL), process.returncode
    print("killed" if process.returncode else "finished")


main()
