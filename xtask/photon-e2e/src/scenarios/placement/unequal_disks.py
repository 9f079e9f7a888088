"""A small node joins without harm, the operator chooses between copies and space, and removals lose no objects."""

from cluster import BUCKET, Cluster, disks, problems, status, wait_for, wait_until_away
from harness import MIB, equal, photon

MORE_COPIES = "storage copies --at-least 2"
MORE_SPACE = "storage copies --at-most 1"


def small_node_waits() -> None:
    cluster.add([8])
    wait_for("the advice", lambda: problems().get("storage-copies") == "warning")
    [small] = disks(1)
    equal((small["is_standby"], small["folder"]), (True, cluster.dirs[1][0]))
    report = photon("storage status")
    assert all(text in report for text in (small["folder"], MORE_COPIES, MORE_SPACE)), report
    cluster.upload(8, node=1)
    equal(disks(1)[0]["used_bytes"], 0)
    photon(MORE_COPIES, "would not fit")


def space_is_chosen() -> None:
    usable_bytes = status()["usable_bytes"]
    photon(MORE_SPACE)
    wait_for("more space", lambda: status()["usable_bytes"] > usable_bytes + 4 * MIB)
    wait_for("the end of the advice", lambda: "storage-copies" not in problems())
    cluster.add([96])
    cluster.settle()
    equal(status()["copies"], 1)


def last_copy_is_kept() -> None:
    [disk] = disks(2)
    remove = f"storage disk remove {disk['id']} --yes"
    cluster.kill(2)
    wait_until_away(2)
    photon(remove, f"{BUCKET} (")
    photon(f"{remove} --accept-data-loss")
    cluster.start(2)
    equal(disks(2), [])
    assert disk["folder"] in photon("storage disk list --removed")
    # The node serves S3 without a disk.
    cluster.upload(2, node=2)
    photon(f"storage disk add {disk['id']}")
    cluster.settle()
    cluster.read_all()


def copies_return() -> None:
    photon("storage copies --auto")
    wait_for("a second copy", lambda: status()["failures_tolerated"] == 1)
    cluster.settle()
    cluster.kill(2)
    cluster.read_all()


cluster = Cluster([[96]], away_after_s=3)
cluster.upload(32)
small_node_waits()
space_is_chosen()
last_copy_is_kept()
copies_return()
