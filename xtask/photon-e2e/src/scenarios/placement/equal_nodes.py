"""A restarted node catches up without its peers' hints, and uploads can use 90 % of equal nodes' raw space."""

from cluster import Cluster, note, problems, status, wait_for
from harness import MIB, photon

DISK_MIB = 64

cluster = Cluster([[DISK_MIB]] * 3)
photon("storage scheme 2+1 --reduce-redundancy")
wait_for("the scheme", lambda: status()["active_scheme"] == "2+1")

# Only node 1 knows which uploads node 2 has missed, and a restart makes it forget them.
cluster.kill(2)
cluster.upload(12, MIB, node=1)
cluster.kill(1)
cluster.start(1)
wait_for("the degraded state", lambda: status()["degraded_bytes"] and "objects-degraded" in problems())
cluster.start(2)
cluster.converge("the restart", "2+1")
wait_for("the end of the problem", lambda: "objects-degraded" not in problems())
cluster.read_with_each_node_off()

cluster.add([DISK_MIB], [DISK_MIB])
cluster.converge("growth to five nodes", "2+1")
cluster.fill()
# Manifests and extra copies do not count as usable space.
share = 1.5 * cluster.data_bytes() / (5 * DISK_MIB * MIB)
note(f"five nodes of {DISK_MIB} MiB accepted {cluster.data_bytes() / MIB:.1f} MiB with 2+1: {share:.1%} of the raw space")
assert share >= 0.9, photon("storage disk list")
cluster.kill(3)
cluster.read_all()
