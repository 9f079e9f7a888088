// Each form has the same effect as the command that it shows.

import assert from "node:assert/strict";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";

import { eventually, shell, User, writeBootDisk } from "./driver.js";
import { shownCommands, Twins } from "./twin.js";

const NO_TRACE = { leavesNoTrace: true };

/** Commands of the pages that no form of this test shows, with the reason. */
const EXEMPT = {
  "backup of ": "not a command",
  "net why": "not a form",
  "node check": "not a form",
  "vm ssh": "not a form",
  "vm exec": "needs a guest agent; in shop.js",
  "backup target add": "two clouds cannot share a location; in fixes.js",
  "net access close": "needs its problem; in fixes.js",
  "net encryption enable": "needs its problem; in cluster.js",
  "storage replication resume --all": "needs its problem; in forms.js",
  "token create --join --voter": "the form of Add node",
  "migrate run": "not a form",
  "storage disk remove": "needs a third disk",
};

/** @type {(name: string, body: (user: User, twins: Twins) => Promise<void>) => void} */
function compare(name, body) {
  test(name, async () => {
    const user = await User.admin();
    const twins = await Twins.open(user);
    await body(user, twins).catch((error) => twins.faults.push(`after ${shownCommands.at(-1)}: ${error.message}`));
    assert.ok(!twins.faults.length, twins.faults.join("\n"));
  });
}

compare("users and roles", async (user, twins) => {
  const Name = "o'neil@example.org";
  await user.go("Users");
  await twins.act("Create user", { Name });
  await twins.act("Grant role", { Role: "editor", Project: "default" }, Name);
  await twins.act("Disable", {}, Name);
  await user.follow(Name);
  await twins.act("Enable");
  await twins.act("Reset password", {}, undefined, NO_TRACE);
  for (const label of ["Require second factor", "Make second factor optional"]) await twins.act(label, {}, undefined, NO_TRACE);
  await twins.act("Revoke", {}, "editor");
  await twins.act("Delete");
  await user.go("Users", "Single sign-on");
  await twins.act("Grant role", { Group: "Cloud admins", Role: "operator" });
  await twins.act("Revoke", {}, "Cloud admins");
});

compare("projects, tokens and quotas", async (user, twins) => {
  await user.go("Projects");
  await twins.act("Create project", { Name: "red" });
  await twins.act("Rename", { Name: "blue" }, "red");
  await user.follow("Tokens");
  await twins.act("Create token", { Name: "ada", Role: "editor", Project: "blue" });
  await twins.act("Revoke", {}, "ada");
  await user.follow("Projects");
  await twins.act("Delete", {}, "blue");
  await user.follow("Quotas");
  await twins.act("Set limit", { "Limit (MiB)": 77_777 }, /^memory/);
  await twins.act("Set limit", { Limit: 77 }, /^routers/);
  await twins.act("Set limit", { Limit: 77 }, /^pools/);
  await twins.act("Set limit", { "Limit (GiB)": 77 }, /^storage/);
});

compare("database namespaces", async (user, twins) => {
  await user.go("Projects", "Quotas");
  await twins.act("Set limit", { "Limit (GiB)": 1 }, /^db space/);
  await twins.act("Set limit", { Limit: 7 }, /^db namespaces/);
  await user.go("Database");
  await twins.act("Create namespace", { Name: "carts", "Size (MiB)": 2 });
  await twins.act("Resize", { "Size (MiB)": 3 }, "carts");
  await user.audit("database");
  await user.follow("carts");
  await twins.act("Write record", { Key: "ada/größe", Value: "it's <b>-big" });
  await twins.act("Write record", { Key: "base64:/wA=", Value: "holder", "Time to live (seconds)": 36_000 });
  await user.sees(/base64:\/wA=\s*holder\s*\d+\s*(9|10) h/);
  await user.audit("records");
  await twins.act("Delete", {}, "ada/größe");
  await user.go("Database");
  await twins.act("Delete", {}, "carts");
});

compare("networks", async (user, twins) => {
  await user.go("Networks", "Networks");
  const range = "203.0.113.10-203.0.113.20";
  await twins.act("Create network", {
    Name: "public",
    Subnets: "203.0.113.0/24",
    External: true,
    "Physical network": "wan",
    "Address range": range,
  });
  await twins.act("Create network", { Name: "lab", Subnets: "10.3.0.0/24, 10.4.0.0/24", NAT: true });
  await twins.act("Edit", { Name: "office", Description: "it's -big", MTU: 1400, NAT: false, "Log flows": false }, "lab");
  await user.follow("Subnets");
  await twins.act("Create subnet", { Network: "office", CIDR: "10.5.0.0/24" });
  const subnet = {
    "DNS servers": "192.0.2.53 192.0.2.54",
    Routes: "10.9.0.0/16=10.5.0.9",
    "Address ranges": "10.5.0.20-10.5.0.30",
  };
  await twins.act("Edit", { ...subnet, DHCP: false }, "10.5.0.0/24");
  await twins.act("Edit", { "DNS servers": "", Routes: "", Gateway: "" }, "10.5.0.0/24");
  await twins.act("Delete", {}, "10.5.0.0/24");
  await user.follow("Routers");
  await twins.act("Create router", { Name: "edge" });
  await twins.act("Connect", { Subnet: "10.3.0.0/24" });
  await twins.act("Edit", { "External network": "public", Routes: "10.9.0.0/16=10.3.0.9", Translate: false });
  await user.follow("Security groups");
  await twins.act("Create security group", { Name: "printer" });
  await twins.act("Edit", { Name: "printers" }, "printer");
  await user.follow("printers");
  await twins.act("Add rule", { Protocol: "icmp", Remote: "group" });
  await twins.act("Add rule", { Direction: "to", Protocol: "udp", Ports: 53, Remote: "hosts" });
  await twins.act("Add rule", { Ports: 22 });
  await twins.act("Add rule", { Ports: "630-631", Remote: "cidr", CIDR: "10.0.0.1" });
  await twins.act("Delete", {}, "tcp:630-631");
  await user.go("Networks", "Ports");
  await twins.act("Create port", { Name: "laser", Network: "office", Address: "10.3.0.7" });
  await twins.act(
    "Edit",
    { "Security groups": "printers", "DNS name": "laser", "Bandwidth (Mbit/s)": 10, Enabled: false },
    "laser",
  );
  await user.follow("Floating IPs");
  await twins.act("Allocate floating IP");
  await twins.act("Associate", { Port: "laser" });
  await twins.act("Release");
  await user.follow("Ports");
  await twins.act("Delete", {}, "laser");
  await user.follow("Routers");
  await twins.act("Edit", { "External network": "", Routes: "" });
  await twins.act("Disconnect", { Subnet: "10.3.0.0/24" });
  await twins.act("Delete");
  await user.follow("Security groups");
  await twins.act("Delete", {}, "printers");
  await user.follow("Networks");
  await twins.act("Delete", {}, "public");
});

compare("LAN networks and forwarded ports", async (user, twins) => {
  twins.setUp("photon net create dmz --subnet 10.8.0.0/24 --nat true; photon net port create dmz --name mail");
  await user.go("Networks", "Networks");
  await twins.act("Create LAN network", { Name: "home" });
  await twins.act("Create LAN network", { Name: "guests", Interfaces: "eth0, n2=uplink", VLAN: 30, "Other projects": "*" });
  await twins.act("Edit", { Interfaces: "uplink" }, "guests");
  await user.follow("Forwarded ports");
  await twins.act("Forward port", { Guest: "mail", "Node ports": "2222", "First guest port": 22 });
  await twins.act("Forward port", { Guest: "mail", Protocol: "udp", "Node ports": "10000-10100" });
  await twins.act("Remove", {}, "2222/tcp");
  await twins.act("Remove", {}, "10000-10100/udp");
  twins.setUp("photon net port delete mail; for name in dmz home guests; do photon net delete $name --yes; done");
});

compare("instances", async (user, twins) => {
  writeBootDisk("boot.raw");
  const publicKey = shell("ssh-keygen -qt ed25519 -N '' -f key; cat key.pub");
  writeFileSync("user-data.txt", "#cloud-config\n");
  // An ISO 9660 image is recognized by its first volume descriptor.
  writeFileSync("cd.iso", Buffer.concat([Buffer.alloc(32_768), Buffer.from("\x01CD001\x01"), Buffer.alloc(32_761)]));
  twins.setUp("photon image import cd.iso --name cd; photon net create back --subnet 10.6.0.0/24");
  await user.go("Instances", "Images");
  await twins.act("Upload image", { Name: "boot", File: "boot.raw" });
  await user.follow("Placement groups");
  await twins.act("Create group", { Name: "spread" });
  await user.follow("SSH keys");
  await twins.act("Import key", { Name: "ada", "Public key": publicKey });
  await user.follow("Instances");
  const small = { Image: "boot", "Memory (MiB)": 64, Node: "n1" };
  await twins.act("Launch instance", { Name: "plain", ...small, Network: "office", "Do not start": true });
  await twins.act("Launch instance", {
    Name: "web",
    ...small,
    Network: "back",
    Address: "10.6.0.9",
    "Security group": "default",
    "SSH key": "ada",
    "Placement group": "spread",
    "User data": "#cloud-config\n",
  });
  await user.follow("web");
  await twins.act("Pause");
  await twins.act("Resume");
  await twins.act("Restart", { "Power off": true }, undefined, NO_TRACE);
  await twins.act("Stop", { "Power off": true });
  await twins.act("Edit", {
    Name: "www",
    Description: "front",
    Tags: "team=a=b\ntier=1",
    "NIC model": "e1000",
    "Boot from": "cdrom",
    "Start order": 2,
    "Shutdown timeout (s)": 90,
  });
  await twins.act("Edit", { Tags: "", Description: "" });
  await twins.act("Resize", { "Memory (MiB)": 96 });
  await twins.act("Change CD", { "ISO image": "cd" });
  await twins.act("Change CD");
  await twins.act("Limit disk I/O", { "Requests per second": 500 });
  await user.follow("Interfaces");
  await twins.act("Attach network", { Network: "office", Address: "10.3.0.9" });
  await twins.act("Detach", {}, "office");
  await user.follow("Snapshots");
  await twins.act("Take snapshot", { Name: "before" });
  await twins.act("Restore", {}, undefined, NO_TRACE);
  await twins.act("Delete", {}, "before");
  await user.follow("Backups");
  await twins.act("Back up now");
  // The form cannot choose a node.
  twins.setUp("photon vm node cordon n2");
  await twins.act("Restore", { Name: "copy", Network: "office" });
  twins.setUp("photon vm node uncordon n2");
  await twins.act("Delete", {}, "manual");
  await user.follow("Summary");
  await twins.act("Move", { Node: "n2", Mode: "restart" });
  await twins.act("Start");
  await user.go("Instances", "Volumes");
  await twins.act("Create volume", { Name: "data", "Size (GiB)": 1 });
  await twins.act("Grow", { "Size (GiB)": 2 }, "data");
  await twins.act("Attach", { Instance: "plain" }, "data");
  await twins.act("Detach", {}, "data");
  await twins.act("Protect against deletion", {}, "data");
  await twins.act("Allow deletion", {}, "data");
  await twins.act("Delete", {}, "data");
  await user.go("Instances", "plain");
  twins.setUp("photon vm node cordon n2");
  await twins.act("Clone", { Name: "second", "Do not start": true });
  twins.setUp("photon vm node uncordon n2");
  await user.go("Instances", "plain", "Backups");
  await twins.act("Set schedule", { "Interval (hours)": 12, "Backups to keep": 3 });
  await eventually(() => twins.setUp("photon vm backup list | grep plain"));
  await twins.act("Set schedule", { "Interval (hours)": "" });
  await user.go("Instances");
  await twins.act("Delete", {}, "second");
  await twins.act("Delete", {}, "copy");
  await twins.act("Delete", {}, "www");
  await user.follow("SSH keys");
  await twins.act("Delete");
  await user.follow("Placement groups");
  await twins.act("Delete");
  await user.follow("Images");
  await twins.act("Delete", {}, "iso");
});

compare("load balancers", async (user, twins) => {
  for (const name of ["a", "b"]) {
    shell(
      `openssl req -x509 -newkey ed25519 -nodes -keyout ${name}.key -out ${name}.pem -subj /CN=${name}.test -addext subjectAltName=DNS:${name}.test`,
    );
  }
  await user.go("Load balancers", "Certificates");
  await twins.act(
    "Enable ACME",
    { "Directory URL": "https://127.0.0.1:1/dir", "Contact email": "a@a.test" },
    undefined,
    NO_TRACE,
  );
  await twins.act("Disable ACME", {}, undefined, NO_TRACE);
  await twins.act("Upload certificate", { Name: "first", Certificate: "b.pem", "Private key": "b.key" });
  await twins.act("Replace", { Certificate: "a.pem", "Private key": "a.key" });
  await twins.act("Upload certificate", { Name: "second", Certificate: "b.pem", "Private key": "b.key" });
  await user.follow("Load balancers");
  const member = { "Send traffic to": "address", "IP address": "192.168.1.20" };
  await twins.act("Create load balancer", {
    Name: "site",
    Protocol: "https",
    Port: 8443,
    ...member,
    "HTTP health check path": "/up",
  });
  await user.follow("site");
  await twins.act("Edit load balancer", { Description: "the shop" });
  await twins.act("Edit pool", { Algorithm: "least-connections", "Close a member": true });
  await twins.act("Edit health check", {
    Path: "/ready",
    "Expected statuses": "200-204",
    "Interval (ms)": 9000,
    "Failures until down": 5,
  });
  await twins.act("Edit health check", { Check: "none" });
  await twins.act("Add member", { ...member, "Member port": 81 });
  await twins.act("Drain", {}, ":81");
  await twins.act("Set weight", { Weight: 3 }, ":81");
  await twins.act("Remove", {}, ":81");
  await twins.act("Add pool", { Name: "spare" });
  await user.follow("Listeners");
  await twins.act("Edit", {
    "Allowed clients": "192.168.0.0/16 10.0.0.0/8",
    "More certificates": "second",
    "Member timeout (ms)": 90_000,
    "Request body limit (bytes)": 1000,
    "Access log": true,
    "Response headers": "X-Shop: open\n-Server",
  });
  await twins.act("Edit", { "Allowed clients": "", "More certificates": "", Certificate: "second", "Response headers": "" });
  await twins.act("Add route", {
    "Path starts with": "/beta",
    Host: "a.test",
    "Weight of spare": 10,
    "Strip path prefix": "/beta",
  });
  await twins.act("Edit route", { "Weight of spare": 50, Host: "" });
  await twins.act("Edit route", { Action: "POLICY_ACTION_REDIRECT_PREFIX", URL: "https://{host}:444", Status: "308" });
  await twins.act("Edit route", { Action: "POLICY_ACTION_REDIRECT_TO_URL", URL: "https://b.test/" });
  await twins.act("Edit route", { Action: "POLICY_ACTION_REJECT" });
  await twins.act("Delete", {}, "reject");
  writeFileSync("users", "ada:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n");
  await twins.act("Add access rule", { Name: "staff", "Path prefixes": "/admin", Login: "basic", "htpasswd file": "users" });
  await twins.act("Edit access rule", { "Except these methods": "OPTIONS HEAD" });
  await user.row(/staff.*except.*OPTIONS/).waitFor();
  await twins.act("Edit access rule", { Login: "forward", "Pool of auth servers": "spare", "Headers to copy": "Remote-User" });
  await twins.act("Edit access rule", { Login: "none", "Allowed clients": "10.0.0.0/8", "Except these methods": "" });
  await twins.act("Delete", {}, "staff");
  await twins.act("Add listener", { Port: 8081, "Host names": "a.test", "Default pool": "site" });
  await twins.act("Delete", {}, "8081");
  await user.follow("Members");
  await twins.act("Delete pool", {}, "Pool spare");
  await twins.act("Delete");
  await twins.act("Create site", { "Host names": "b.test", ...member, Certificate: "second", "Member timeout (ms)": 90_000 });
  await user.follow("b.test");
  await twins.act("Edit site", { "Compress text": true, "Do not listen on port 80": true, "Trusted proxies": "10.0.0.0/8" });
  await twins.act("Edit site", { "Host names": "b.test c.test", "Redirect to": "https://a.test", "Access log": true });
  await twins.act("Delete");
  await user.follow("Certificates");
  await twins.act("Delete", {}, "first");
});

compare("storage", async (user, twins) => {
  writeFileSync("page.txt", "hello");
  await user.go("Storage");
  await twins.act("Create bucket", { Name: "files" });
  await user.follow("files");
  await twins.act("Upload", { Files: "page.txt", Subfolder: "docs" });
  await twins.act("Upload", { Files: "page.txt" });
  await twins.act("Share", {}, "page.txt");
  await twins.act("Delete", {}, "docs/");
  await twins.act("Delete", {}, "page.txt");
  await user.follow("Settings");
  await twins.act("Enable versioning");
  await twins.act("Set quota", { "Size (GiB)": 3, Objects: 1000 });
  await twins.act("Set quota", { Objects: "" });
  await twins.act("Set quota", { "Size (GiB)": "" });
  const statement = { Effect: "Deny", Principal: "*", Action: "s3:PutObject", Resource: "arn:aws:s3:::files/locked/*" };
  const policy = JSON.stringify({ Version: "2012-10-17", Statement: [statement] });
  writeFileSync("policy.json", policy);
  await twins.act("Set policy", { Policy: policy });
  await twins.act("Make public", { "Key prefix": "www/" });
  await twins.act("Make private");
  await twins.act("Delete policy");
  await twins.act("Set ACLs", { ACLs: "private" });
  await user.follow("Objects");
  await twins.act("Upload", { Files: "page.txt" });
  await user.follow("Settings");
  await twins.act("Roll back", { "Time (UTC)": "2020-01-31T09:00", "Key prefix": "page" });
  writeFileSync("token.txt", "sesame");
  await user.go("Storage", "Webhooks");
  await twins.act("Create webhook", { Name: "hook", URL: "http://192.168.1.20:9/a", "Bearer token": "sesame" });
  await twins.act("Replace settings", { URL: "http://192.168.1.20:10/b", "Pending events, at most": 50 }, "hook");
  await user.go("Storage", "files", "Events");
  await twins.act("Add subscription", {
    Webhook: "hook",
    "Event types": "ObjectTagging:*",
    "Key suffix": ".jpg",
    Format: "minio",
  });
  await twins.act("Remove", {}, "hook");
  await user.go("Storage", "Webhooks");
  await twins.act("Delete", { "Discard its pending events": true }, "hook");
  await user.go("Storage", "Access keys");
  await twins.act("Create access key", { Comment: "whole" });
  await twins.act("Create access key", {
    Comment: "part",
    Bucket: "files",
    "Key prefix": "a/",
    "Read-only": true,
    "Expires in (days)": 2,
  });
  await twins.act("Delete", {}, "whole");
  await twins.act("Create access key", { Comment: "backups", Bucket: "files", "Append-only": true });
  writeFileSync("secret.txt", "secret of minio");
  await twins.act("Import access key", { "Access key": "minioadmin", "Secret key": "secret of minio", Comment: "old" });

  // Both clouds replicate to a bucket of the first.
  const [key] = twins.setUp(
    "photon storage bucket create replica > /dev/null; photon storage key create --comment replicas -o json",
  );
  const { access_key, secret_key } = JSON.parse(key);
  writeFileSync("secret.txt", secret_key);
  const target = { Endpoint: "https://192.168.1.10:9000", "Target bucket": "replica", "Target prefix": "copy" };
  const ca = shell("cat n1/pki/ca.crt");
  writeFileSync("ca.pem", ca);
  const credentials = { "Access key": access_key, "Secret key": secret_key, "CA certificate (PEM)": ca };
  await user.go("Storage", "files", "Settings");
  await twins.act("Set replication", { ...target, ...credentials });
  await twins.act("Stop replication");
  await user.go("Backups", "Instance targets");
  await twins.act("Add instance target", {
    Name: "guests",
    Location: "s3://replica/guests",
    Endpoint: target.Endpoint,
    "Access key": access_key,
    "Secret key": secret_key,
    "CA certificate": ca,
  });
  await twins.act("Remove");
  await user.go("Storage");
  await twins.act("Delete", { "Delete all": true }, "files");
});

compare("zones", async (user, twins) => {
  writeFileSync("zone.txt", "$TTL 60\n@ SOA ns admin 1 3600 600 86400 60\n@ NS ns\nns A 192.0.2.1\n");
  await user.go("DNS");
  await twins.act("Create zone", { Name: "made.test", "Name servers": "a.example. b.example." });
  await twins.act("Assign", { "Owning project": "default" });
  await twins.act("Assign", { "Owning project": "" });
  await twins.act("Delete");
  await twins.act("Import zone", { Name: "read.test", "Zone file": "zone.txt" });
  await user.follow("read.test.");
  await twins.act("Add record", { Name: "www", Type: "TXT", Values: "-one 'quoted' value\nsecond", "TTL (seconds)": 90 });
  await twins.act("Edit", { Values: "third" }, "www");
  await twins.act("Delete", {}, "www");
  await twins.act("Export", {}, undefined, NO_TRACE);
  await user.follow("Transfers");
  await twins.act("Create TSIG key", { Name: "ns2", "Allow zone": true, "Allow dynamic": true, "Only these types": "TXT A" });
  await twins.act("Add secondary", { Address: "192.168.1.20", "TSIG key": "ns2." });
  await twins.act("Remove");
  await twins.act("Delete", {}, "hmac");
  await user.follow("DNSSEC");
  await twins.act("Enable DNSSEC");
  await twins.act("Roll key");
  await twins.act("Disable DNSSEC", { "Stop signing": true });
  // The example of RFC 8080.
  writeFileSync("csk.key", "read.test. DNSKEY 257 3 15 l02Woi0iS8Aa25FQkUd9RMzZHJpBoRQwAQEX1SxZJA4=\n");
  const secret = "ODIyNjAzODQ2MjgwODAxMjI2NDUxOTAyMDQxNDIyNjI=";
  writeFileSync("csk.private", `Private-key-format: v1.3\nAlgorithm: 15\nPrivateKey: ${secret}\n`);
  await twins.act("Import keys", { "Key files": ["csk.key", "csk.private"] });
  await twins.act("Export keys", { Format: "pem" }, undefined, NO_TRACE);
});

compare("backups, disks and nodes", async (user, twins) => {
  writeFileSync("passphrase", "passphrase of a test");
  twins.setUp('photon backup target add nas "$PWD/$CLOUD.nas" --passphrase-file passphrase');
  await user.go("Backups");
  await twins.act("Add schedule", { Every: 6, Unit: "h", "Also keep weekly": 4, Only: "metadata" });
  await user.row(/nas.*complete/).waitFor();
  await user.audit("backup-schedule");
  await twins.act("Edit", { "Latest backups to keep": 3, Only: "", Exclude: "instances" });
  await user.row(/except instances.*complete/).waitFor();
  await twins.act("Edit", { Every: 1, Unit: "d", "Time of day": "02:30", "Percent to verify": 5, "Rate limit (KiB/s)": 51200 });
  await user.row(/at 02:30 UTC, verifies 5%, up to 50 MiB.*complete/).waitFor();
  await twins.act("Pause");
  await user.row(/nas.*paused/).waitFor();
  await twins.act("Resume");
  await twins.act("Unschedule");
  await twins.act("Remove");
  await user.go("Storage", "Disks");
  await user.page.getByText("copies (too few nodes for 4+2)").waitFor();
  await twins.act("Drain", { "Accept fewer copies": true }, "192.168.1.11");
  await twins.act("Use again");
  // Without this, one of two nodes cannot be drained.
  await twins.act("Drain", { "Accept fewer copies": true }, "192.168.1.11");
  await user.go("Overview");
  await user.page.getByText("Usable space left", { exact: true }).waitFor();
  await twins.act("Add node", {}, undefined, NO_TRACE);
  for (const label of ["Maintenance", "Drain"]) {
    await twins.act(label, {}, /^n2/);
    await twins.act(label, { "Return the node": true }, /^n2/);
  }
});

test("every command in the pages was compared", () => {
  const pages = new URL("../web/pages/", import.meta.url);
  const files = readdirSync(pages, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".js"));
  const source = files.map((name) => readFileSync(new URL(name, pages), "utf8")).join();
  const pattern = /["`]((?:vm|image|net|lb|storage|db|dns|project|token|backup|node|migrate) [a-z][a-z -]*)(?:"|\$\{)/g;
  const verbs = new Set([...source.matchAll(pattern)].map(([, verb]) => verb));
  assert.ok(verbs.size > 80, `only ${verbs.size} commands were found`);
  const missing = [...verbs].filter(
    (verb) => !(verb in EXEMPT) && !shownCommands.some((command) => command.startsWith(`photon ${verb}`)),
  );
  assert.deepEqual(missing, []);
});
