"""Stored objects follow the cloud's scheme after growth, an outage, a replacement and the operator's command."""

from cluster import BUCKET, RANDOM, Cluster, disks, status, wait_for, wait_until_away
from harness import MIB, equal, photon

cluster = Cluster([[96], [112], [128]], away_after_s=10)
for options in [{}, {"ServerSideEncryption": "AES256"}]:
    cluster.upload(6, MIB, **options)
    cluster.upload(1, 2 * MIB + 100_003, **options)
    cluster.upload(1, 20_000, **options)
    cluster.upload_parts(**options)
cluster.converge("the uploads", "copies")
listing = cluster.s3().list_objects_v2(Bucket=BUCKET)["Contents"]

cluster.add([80], [48, 56], [96])
cluster.read_all()
cluster.converge("growth to six nodes", "4+2")
equal(cluster.s3().list_objects_v2(Bucket=BUCKET)["Contents"], listing, "the objects' records")

absent = RANDOM.sample(range(1, 6), 2)
cluster.kill(*absent)
cluster.read_all()
cluster.upload(4, MIB)
wait_until_away(*absent)
cluster.upload(4, MIB)
cluster.start(*absent)
cluster.converge("the outage of two nodes", "4+2")

lost = RANDOM.randint(1, 5)
cluster.kill(lost)
wait_until_away(lost)
for disk in disks(lost):
    photon(f"storage disk remove {disk['id']} --yes")
wait_for("copies on five nodes", lambda: status()["active_scheme"] == "copies")
cluster.upload(2, MIB)
cluster.read_all()
cluster.add([104])
cluster.converge("the node replacement", "4+2")

photon("storage scheme 2+1", fails_with="--reduce-redundancy")
equal(status()["scheme"], "4+2")
photon("storage scheme 2+1 --reduce-redundancy")
# Both schemes take the same space, so only the tolerance shows that the conversion is running.
wait_for("the conversion", lambda: status()["failures_tolerated"] == 1)
cluster.converge("the change of scheme", "2+1")

photon("storage doctor --data")
cluster.read_with_each_node_off()
