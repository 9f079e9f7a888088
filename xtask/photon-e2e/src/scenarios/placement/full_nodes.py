"""Once two small nodes are full, uploads are refused instead of being stored on the large node alone."""

from cluster import Cluster, note, problems, status, wait_for
from harness import MIB, equal, photon

cluster = Cluster([[16], [64, 48], [20]])
empty = status()
equal((empty["scheme"], empty["active_scheme"], empty["scheme_cost"]), ("4+2", "copies", 3))
equal((empty["failure_domain"], empty["failures_tolerated"]), ("node", 2))

cluster.fill()
note(f"{empty['usable_bytes'] / MIB:.1f} MiB were reported as usable, and {cluster.data_bytes() / MIB:.1f} MiB accepted")
assert cluster.data_bytes() >= 12 * MIB
assert abs(cluster.data_bytes() - empty["usable_bytes"]) <= 4 * MIB, empty

wait_for("the status of full disks", lambda: status()["usable_bytes"] < 4 * MIB and status()["warnings"])
wait_for("the problem", lambda: problems().get("storage-full") == "error")
assert "usable space left" in photon("storage status")
cluster.read_with_each_node_off()
