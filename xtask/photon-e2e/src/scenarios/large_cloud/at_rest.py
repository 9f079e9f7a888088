"""at_rest.py SETTLE_SECONDS SECONDS NAME=PID...: prints the CPU time, wake-ups and memory of each node as JSON.

A node is its `photon up` and all descendants. CPU time includes threads and helper programs that have exited.
"""

import json
import os
import sys
import time
from pathlib import Path

TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def stat_fields(pid):
    return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()


def children_by_parent():
    children = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        try:
            children.setdefault(int(stat_fields(pid)[1]), []).append(pid)
        except OSError:
            continue
    return children


def family(pid, children):
    return [pid] + [member for child in children.get(pid, []) for member in family(child, children)]


def cpu_seconds(pid):
    # The ID of a process's CPU clock, as clock_getcpuclockid(3) computes it. It is exact, unlike the ticks in `stat`.
    own = time.clock_gettime((~pid << 3) | 2)
    exited_children = sum(map(int, stat_fields(pid)[13:15])) / TICKS_PER_S
    return own + exited_children


def numbers(path):
    lines = (line.split() for line in path.read_text().splitlines())
    return {words[0].rstrip(":"): int(words[1]) for words in lines if len(words) > 1 and words[1].isdigit()}


def wake_ups(pid):
    counts = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        try:
            counts[task.name] = numbers(task / "status")["voluntary_ctxt_switches"]
        except OSError:
            continue
    return counts


def sample(root, children):
    processes = {}
    for pid in family(root, children):
        try:
            processes[pid] = (cpu_seconds(pid), wake_ups(pid))
        except OSError:
            continue
    return processes


def cost(name, before, after, seconds):
    node = {"name": name, "cpu_percent": 0, "wake_ups_per_s": 0, "pss_mib": 0, "rss_mib": 0}
    for pid in before.keys() & after.keys():
        cpu_before, threads_before = before[pid]
        cpu_after, threads_after = after[pid]
        memory = numbers(Path(f"/proc/{pid}/smaps_rollup"))
        woken = sum(count - threads_before.get(thread, 0) for thread, count in threads_after.items())
        node["cpu_percent"] += 100 * (cpu_after - cpu_before) / seconds
        node["wake_ups_per_s"] += woken / seconds
        node["pss_mib"] += memory["Pss"] / 1024
        node["rss_mib"] += memory["Rss"] / 1024
    return node


def main():
    settle_seconds, seconds = map(int, sys.argv[1:3])
    roots = {name: int(pid) for name, pid in (argument.split("=") for argument in sys.argv[3:])}
    time.sleep(settle_seconds)
    children = children_by_parent()
    started = time.monotonic()
    before = {name: sample(pid, children) for name, pid in roots.items()}
    time.sleep(max(0, started + seconds - time.monotonic()))
    elapsed = time.monotonic() - started
    after = {name: sample(pid, children) for name, pid in roots.items()}
    print(json.dumps({"nodes": [cost(name, before[name], after[name], elapsed) for name in roots]}))


main()
