"""Records what `doctor` and `node check` say, and compares it with what the probes find."""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from probes import INVENTORY, Violation, count_boots, find_broken

Json = dict[str, Any]
DOWN = ("unavailable", "lost")
QUORUM = "quorum/cloud"
UPLOADS = "uploads/cloud"
# How long the cloud may take to reach a steady state.
SETTLING_S = int(os.environ["WITHIN"])
# By then, guests are fenced and their failover has had time to finish.
FAILOVER_S = 1.25 * int(os.environ["PLASMAVMC__NODE__FENCING_TIME_S"]) + 10
# `doctor` must list one of these before a single failure takes what is meant to survive it.
OBJECT_WARNINGS = {"objects-degraded", "objects-unprotected", "objects-lost"}
WARNINGS = {
    "quorum": {"quorum", "disk"},
    "objects": OBJECT_WARNINGS,
    "images": OBJECT_WARNINGS,
    "instances/db": {"failover"},
}


def ask(*arguments: str) -> tuple[Any, bool]:
    """Returns a command's output, and whether it succeeded."""
    command = [os.environ["PHOTON"], "--timeout-s", "60", "--output", "json", *arguments]
    process = subprocess.run(command, capture_output=True, check=False)
    assert process.stdout, process
    return json.loads(process.stdout), process.returncode == 0


def errors_in(problems: list[Json]) -> list[Json]:
    return [problem for problem in problems if problem["level"] == "error"]


def kind_of(resource: str) -> str:
    return resource.partition("/")[0]


def covered_by(impact: Json) -> set[str]:
    """The resources that an impact names. One without an ID stands for some of its kind."""
    resource = f"{impact['kind']}/{impact['name']}"
    if resource in INVENTORY:
        return {resource}
    if resource == "objects/uploads":
        return {UPLOADS}
    if resource == "objects/all objects":
        return {resource for resource in INVENTORY if kind_of(resource) in ("objects", "uploads")}
    # Images are objects in this bucket.
    kind = "images" if resource == "objects/plasmavmc" else impact["kind"]
    assert not impact["id"] or kind in ("quorum", "images"), f"no probe for {impact}"
    return {resource for resource in INVENTORY if kind_of(resource) == kind}


def predicted(check: Json, *outcomes: str) -> set[str]:
    impacts = (impact for impact in check["impacts"] if impact["outcome"] in outcomes)
    # An impact on the bucket of images does not excuse an image that has none of its own.
    return {resource for impact in impacts if impact["name"] != "plasmavmc" for resource in covered_by(impact)}


def outcomes_of(check: Json) -> list[str]:
    return sorted(f"{impact['kind']}/{impact['name']} {impact['outcome']}" for impact in check["impacts"])


def settle(find_violations: Callable[[], Iterator[str]]) -> None:
    """Waits until there is no violation."""
    deadline = time.monotonic() + SETTLING_S
    while violations := list(find_violations()):
        with open("waits.log", "a") as log:
            print(time.strftime("%T"), *violations, sep="\n  ", file=log)
        if time.monotonic() > deadline:
            raise Violation(*violations)
        time.sleep(4)


def health_violations(problems: list[Json], broken: dict[str, str]) -> Iterator[str]:
    for error in errors_in(problems):
        yield f"an error in a healthy cloud: {error}"
    for resource, failure in broken.items():
        yield f"{resource} is broken in a healthy cloud: {failure}"


def check_node(node: str, all_answer: bool) -> Json:
    check, has_succeeded = ask("node", "check", node)
    outcomes = {kind["outcome"] for kind in check["kinds"]}
    if all_answer and "unknown" in outcomes:
        raise Violation(f"unknown although all nodes answer: {check}")
    if not has_succeeded == check["is_safe"] == outcomes.isdisjoint([*DOWN, "unknown"]):
        raise Violation(f"the exit status contradicts the outcomes: {check}")
    return check


def predict(file: Path, node: str, is_healthy: bool, all_answer: bool) -> None:
    """Records a prediction that stays the same during a round of probes, so that no repair outdates it."""

    def find_violations() -> Iterator[str]:
        earlier = check_node(node, all_answer)
        broken = find_broken()
        problems, _ = ask("doctor")
        check = check_node(node, all_answer)
        pause = {"doctor": problems, "check": check, "broken": broken, "boots": count_boots(), "all_answer": all_answer}
        file.write_text(json.dumps(pause, indent=2))
        if outcomes_of(earlier) != outcomes_of(check):
            yield f"the prediction keeps changing: {outcomes_of(earlier)}, then {outcomes_of(check)}"
        if is_healthy:
            yield from health_violations(problems, broken)
        elif broken and not errors_in(problems):
            yield f"doctor finds no error, but these are broken: {broken}"

    settle(find_violations)


def prediction_violations(pause: Json, broken: dict[str, str]) -> Iterator[str]:
    check = pause["check"]
    expected = predicted(check, *DOWN, "unknown")
    if any(error["check"] == "storage-full" for error in errors_in(pause["doctor"])):
        expected.add(UPLOADS)
    # Managed records cannot change without quorum.
    if QUORUM in expected:
        expected.add("names/blog")
    for resource in sorted(broken.keys() - expected):
        yield f"{resource} is broken, which was not predicted: {broken[resource]}"
    for impact in check["impacts"]:
        if impact["outcome"] in DOWN and covered_by(impact).isdisjoint(broken):
            yield f"{impact['kind']}/{impact['name']} works, but was predicted {impact['outcome']}: {impact['reason']}"


def warning_violations(problems: list[Json], broken: dict[str, str]) -> Iterator[str]:
    kinds = {problem["check"] for problem in problems}
    # Lost quorum explains all other failures.
    for resource in broken.keys() & {QUORUM} or broken:
        warnings = WARNINGS.get(resource) or WARNINGS.get(kind_of(resource))
        if warnings and warnings.isdisjoint(kinds):
            yield f"{resource} is broken after one failure, and doctor listed none of {sorted(warnings)}"


def restart_violations(pause: Json) -> Iterator[str]:
    affected = predicted(pause["check"], *DOWN, "unknown", "failing_over")
    for resource, boots in count_boots().items():
        if resource not in affected and boots != pause["boots"][resource]:
            yield f"{resource} has restarted, but was predicted unaffected"


def compare(file: Path) -> None:
    pause = json.loads(file.read_text())
    print("  predicted:", ", ".join(outcomes_of(pause["check"])) or "no impact")

    def find_violations() -> Iterator[str]:
        broken = find_broken()
        yield from prediction_violations(pause, broken)
        yield from restart_violations(pause)
        if pause["all_answer"]:
            yield from warning_violations(pause["doctor"], broken)

    # An earlier match proves nothing: a guest may yet be fenced, or fail over.
    time.sleep(FAILOVER_S)
    settle(find_violations)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("step", choices=["healthy", "predict", "compare"])
    parser.add_argument("file", type=Path, nargs="?")
    parser.add_argument("node", nargs="?")
    parser.add_argument("--healthy", action="store_true")
    parser.add_argument("--all-answer", action="store_true")
    options = parser.parse_args()
    if options.step == "healthy":
        settle(lambda: health_violations(broken=find_broken(), problems=ask("doctor")[0]))
    elif options.step == "predict":
        predict(options.file, options.node, options.healthy, options.all_answer)
    else:
        compare(options.file)


try:
    main()
except Violation as violation:
    sys.exit("\n".join(f"violation: {text}" for text in violation.args))
