"""Unequal nodes that are 88 % full go through an outage, a disk replacement and three drains."""

from cluster import RANDOM, Cluster, disks, note, problems, status, used_bytes, wait_for, wait_until_away
from harness import MIB, equal, photon

# Three copies of an object of the default size, with their manifests.
OBJECT_RAW_BYTES = 3 * (MIB // 2 + 4096)

layout = [[24, RANDOM.randint(32, 48)]] + [[RANDOM.randint(56, 72)] for _ in range(3)]
raw_bytes = sum(map(sum, layout)) * MIB
cluster = Cluster(layout, away_after_s=10)
cluster.upload(int(0.88 * raw_bytes / OBJECT_RAW_BYTES))
cluster.converge("the uploads", "copies")
note(f"disks of {layout} MiB are {used_bytes() / raw_bytes:.1%} full")
wait_for("the warning that a rebuild would not fit", lambda: "storage-headroom" in problems())

# The rebuild cannot finish, and must leave space for uploads.
absent = RANDOM.randint(1, 3)
cluster.kill(absent)
cluster.upload(2, MIB // 4)
wait_until_away(absent)
wait_for("the degraded state", lambda: status()["degraded_bytes"] and "objects-degraded" in problems())
for _ in range(3):
    cluster.read_all()
    cluster.upload(1, MIB // 4)
cluster.start(absent)
cluster.converge("the outage", "copies")
cluster.upload(4, MIB // 4)

replaced, cancelled, drained = RANDOM.sample([1, 2, 3], 3)
cluster.replace_disk(replaced, 80)
cluster.converge("the disk replacement", "copies")

# Three other nodes remain, but their space is too small.
drained_disk = disks(drained)[0]["id"]
photon(f"storage disk drain {drained_disk} --no-wait", fails_with="does not fit")
equal({disk["state"] for disk in disks()}, {"used"})

cluster.add([96])
cluster.converge("a fifth node", "copies")
[before] = disks(cancelled)
photon(f"storage disk drain {before['id']} --no-wait")
wait_for("the drain to begin", lambda: disks(cancelled)[0]["slots"] < before["slots"])
photon(f"storage disk drain {before['id']} --cancel")
cluster.upload(4, MIB // 4)
cluster.converge("the cancelled drain", "copies")

photon(f"storage disk drain {drained_disk}")
photon(f"storage disk remove {drained_disk} --yes")
cluster.kill(drained)
cluster.upload(4, MIB // 4)
cluster.converge("the drain", "copies")

photon("storage doctor --data")
cluster.read_with_each_node_off()
