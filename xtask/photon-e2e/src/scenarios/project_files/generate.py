"""Prints a random project file with every kind of resource, and writes the content that it refers to.

The argument is the seed. Names come from a small set, so that two files share some resources. Any file can be
applied over any other: sizes and subnets depend only on names, and keys that keep their values are always set.
"""

import json
import random
import sys
from pathlib import Path


def toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{toml(key)} = {toml(item)}" for key, item in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml, value)) + "]"
    return json.dumps(value, ensure_ascii=False)


def table(*path: str, **keys: object) -> None:
    print("\n[" + ".".join(map(toml, path)) + "]")
    for key, value in keys.items():
        if value is not None:
            print(key.strip("_").replace("_", "-"), "=", toml(value))


def maybe(*values: object) -> object:
    return random.choice([None, *values])


def some(*values: str) -> list[str]:
    return random.sample(values, random.randint(1, len(values)))


def names(stem: str) -> list[str]:
    return some(*(f"{stem}-{number}" for number in (1, 2, 3)))


def description() -> object:
    return maybe("plain", 'with "quotes" and \\', "größer # 1", "$${literal}")


def content(path: str, text: str) -> str:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)
    return path


def storage() -> None:
    for name in names("db"):
        table("namespace", name, size=random.choice(["1M", "2M"]))
    buckets = names("bucket")
    for name in buckets:
        table(
            "bucket",
            name,
            versioning=maybe(True),
            encryption=maybe(True),
            public=maybe(["public/"]),
            cors=maybe([{"origin": ["https://shop.example"], "method": some("GET", "PUT")}]),
            lifecycle=maybe([{"prefix": "logs/", "expire": "30d"}]),
            tag=maybe({"team": "a"}, {"team": "b", "tier": "1"}),
        )
        for key in some("index.html", "public/a b.txt"):
            table("bucket", name, "object", key, file=content(f"object/{name}/{key}.file", random.choice("ab")))
    for name in names("key"):
        table("access-key", name, bucket=maybe(*buckets), read_only=maybe(True), comment=description())


def zones() -> None:
    records = {
        "@ MX": ["10 mail.example.net.", "20 backup.example.net."],
        "host A": ["198.51.100.1", "198.51.100.2"],
        "host AAAA": ["2001:db8::1", "2001:DB8:0::2"],
        "note TXT": ["v=spf1 -all", '"two" "strings"'],
    }
    for zone in ["shop.example", *some("a.example", "b.example")]:
        table("zone", zone, refresh=maybe("3h"))
        for name in some(*records):
            table("zone", zone, "record", name, data=some(*records[name]), ttl=maybe("1m", "1h"))


def networks() -> list[str]:
    """Returns the interfaces that instances can have."""
    networks = names("net")
    for name in networks:
        table("network", name, subnet=f"10.{name[-1]}.0.0/24", description=description(), tag=maybe(["a", "b"]))
    table("network", "spare")
    for name in names("subnet"):
        table("subnet", name, network="spare", cidr=f"10.9.{name[-1]}.0/24", dhcp=maybe(False))
    table("router", "edge", subnet=networks, external="public", description=description())
    table("address-group", "office", address=some("198.51.100.0/25", "203.0.113.0/24"))
    groups = names("firewall")
    for name in groups:
        peer = random.choice(groups)
        rules = some("tcp:443", "tcp:22 from addresses:office", "tcp:8080 from hosts", f"udp:53 from group:{peer}")
        table("security-group", name, allow=rules, no_egress=maybe(True))
    return [f"{network},group={group}" for network in networks for group in groups]


def compute(interfaces: list[str]) -> list[str]:
    """Returns the members that pools can have."""
    table("image", "blank", file="image/blank.file", format="raw")
    table("ssh-key", "ada", file="ada.pub", tag=maybe({"team": "a"}))
    table("placement-group", "web", soft=True)
    volumes = names("volume")
    for name in volumes:
        table("volume", name, size=f"{name[-1]}M", description=description())
    instances = names("vm")
    for name in instances:
        table(
            "instance",
            name,
            image="blank",
            memory=random.choice(["64M", "96M"]),
            firmware=maybe("uefi"),
            network=random.choice(interfaces),
            key="ada",
            group=maybe("web"),
            volume=maybe(volumes.pop()) if volumes else None,
            user_data=maybe(content(f"instance/{name}.user-data", f"#!/bin/sh\necho {name}\n")),
            off=True,
            description=description(),
        )
    table("floating-ip", "front", external="public", port=maybe(*instances))
    return ["198.51.100.7:80", "group:web:8080", *(f"instance:{name}:80" for name in instances)]


def balancers(members: list[str]) -> None:
    table("certificate", "web", certificate="web.crt", key="certificate/web.key", description=description())
    table("certificate", "authority", ca="web.crt")
    for name in names("site"):
        host = f"{name}.shop.example"
        passwords = content(f"site-access-rule/{host}/staff.htpasswd", Path("staff.htpasswd").read_text())
        table("site", host, certificate="web", member=some(*members), dns_name=maybe(host), https_only=maybe(True))
        table("site", host, "access", "staff", path=maybe("/admin"), htpasswd=passwords)
    for name in names("tcp"):
        table("load-balancer", name, listen=f"543{name[-1]}/tcp", member=some(*members), check=maybe("none"))
    table("load-balancer", "api")
    pools = names("pool")
    for name in pools:
        table("pool", name, load_balancer="api", member=some(*members), check=maybe("http:/health"))
    table("listener", "api", load_balancer="api", port=random.choice([8081, 8082]), pool=random.choice(pools))
    table("listener", "api", "access", "office", allow=some("198.51.100.0/24", "192.168.1.0/24"))
    for name in names("policy"):
        actions: list[dict[str, object]] = [{"reject": True}, {"to_pool": random.choice(pools)}]
        table("listener", "api", "policy", name, if_=f"path starts with /{name}", **random.choice(actions))


if __name__ == "__main__":
    random.seed(sys.argv[1])
    print('name = "app"')
    storage()
    zones()
    balancers(compute(networks()))
