//! What guests ask the network itself, by the programs that they have: for their addresses, for names, and for who they are.
//!
//! Each client of DHCP shows what it is told by a script, and changes nothing. The exception is systemd-networkd, which has none.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;

use super::{
    Run, say,
    testbed::{Guest, PROJECT, Station, Testbed},
};
use crate::{isolated::Isolated, process::Process, wait::wait_for};

/// Nobody can send from an address while the kernel still looks for somebody else who has it; dhclient leaves it to its script to wait for that.
const SCRIPT: &str = r#"#!/bin/sh
echo "event=$1"
env
while [ "$reason" = PREINIT6 ] && ip -6 address show dev "$interface" tentative | grep -q inet6; do
  sleep 0.1
done
"#;
/// Gives systemd-networkd folders and a bus of its own, and has it renew its lease. Where nobody can write to /sys, it does not wait for udev.
const NETWORKD: &str = "mount --make-rprivate /
mount -t tmpfs tmpfs /run
mkdir -p /run/dbus /run/systemd/network /run/systemd/netif/leases
chown -R systemd-network:systemd-network /run/systemd/netif
printf '[Match]\\nName=eth0\\n\\n[Network]\\nDHCP=yes\\n' > /run/systemd/network/eth0.network
mount -o bind,ro /sys /sys
dbus-daemon --system --nopidfile --fork
SYSTEMD_LOG_LEVEL=debug /lib/systemd/systemd-networkd &
until grep -qs ADDRESS= /run/systemd/netif/leases/*; do sleep 0.1; done
networkctl renew eth0
wait
";
/// Has dhclient renew its lease at once.
const IMPATIENT: &str = "supersede dhcp-renewal-time 1;";
/// Some look whether another guest has their address already, which takes seconds.
const TOLD_AT_MOST: Duration = Duration::from_secs(20);

/// dhclient says this after it has written its lease to its file.
const LEASE_IS_STORED: &str = "bound to 10.0.1.10";

/// What a client of DHCP is told, in its own words.
const DHCLIENT: [&str; 6] = [
    "new_ip_address=10.0.1.10",
    "new_subnet_mask=255.255.255.0",
    "new_routers=10.0.1.1",
    "new_interface_mtu=1450",
    "new_domain_name_servers=169.254.169.254",
    "new_domain_name=shop.example",
];
const UDHCPC: [&str; 6] =
    ["event=bound", "ip=10.0.1.10", "mask=24", "router=10.0.1.1", "mtu=1450", "dns=169.254.169.254"];
const DHCLIENT_6: [&str; 2] = ["reason=BOUND6", "new_ip6_address=fd00:1::a"];
const OF_NETWORKD: [&str; 2] =
    ["DHCPv4 address 10.0.1.10/24, gateway 10.0.1.1", "DHCPv6 address fd00:1::a/128"];
const RDISC6: [&str; 4] =
    ["Stateful address conf. : Yes", "Prefix : fd00:1::/64", "MTU : 1450 bytes", "fd00:ec2::254"];

pub(in crate::scenarios) async fn guests_get_their_addresses(run: Run) -> Result<()> {
    Isolated::start(move || ask(run.folder)).outcome().await
}

async fn ask(folder: PathBuf) -> Result<()> {
    let mut site = Testbed::start(&folder).await?;
    site.create_network(PROJECT, 1, "--dns-domain shop.example")?;
    let web = site.guest(PROJECT, 0, Station::new(1, 10), "--dns-name web")?;
    let _db = site.guest(PROJECT, 1, Station::new(1, 11), "--dns-name db")?;
    asks_for_names(&web)?;

    let script = folder.join("script");
    fs::write(&script, SCRIPT)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    let client = Client { guest: &web, folder: &folder };
    let script = script.display();
    let files = |name: &str| format!("-lf {0}/{name}.leases -pf {0}/{name}.pid", folder.display());
    let dhclient = format!("dhclient -4 -1 -d -sf {script} {} eth0", files("dhclient"));
    let process = client.is_told("dhclient", &dhclient, &DHCLIENT).await?;
    client.has_said("dhclient", &[LEASE_IS_STORED]).await?;
    drop(process);
    let impatient = folder.join("dhclient.conf");
    fs::write(&impatient, IMPATIENT)?;
    let dhclient = format!("{dhclient} -cf {}", impatient.display());
    let process = client.is_told("dhclient-again", &dhclient, &["reason=REBOOT", DHCLIENT[0]]).await?;
    client.has_said("dhclient-again", &["reason=RENEW"]).await?;
    drop(process);
    let dhclient = format!("dhclient -6 -1 -d -sf {script} {} eth0", files("dhclient-6"));
    drop(client.is_told("dhclient-6", &dhclient, &DHCLIENT_6).await?);
    let udhcpc = format!("busybox udhcpc -i eth0 -f -O mtu -s {script}");
    let process = client.is_told("udhcpc", &udhcpc, &UDHCPC).await?;
    process.signal(Signal::SIGUSR1)?;
    client.has_said("udhcpc", &["event=renew"]).await?;
    drop(process);
    let options = "-o domain_name -o domain_name_servers -o interface_mtu";
    let dhcpcd = format!("dhcpcd -4 -B -f /dev/null -c {script} {options} eth0");
    let process = client.is_told("dhcpcd", &dhcpcd, &DHCLIENT).await?;
    // It can miss a signal right after it has run its script, so it is told until it renews.
    let has_renewed = |said: &str| process.signal(Signal::SIGUSR1).is_ok() && said.contains("reason=RENEW");
    client.until("dhcpcd", has_renewed).await.context("dhcpcd has not renewed its lease")?;
    drop(process);
    let networkd = folder.join("networkd");
    fs::write(&networkd, NETWORKD)?;
    let networkd = format!("unshare --mount --pid --mount-proc --kill-child sh {}", networkd.display());
    let process = client.is_told("networkd", &networkd, &OF_NETWORKD).await?;
    let has_renewed = |said: &str| said.matches("DHCPv4 client: ACK").count() > 1;
    client.until("networkd", has_renewed).await.context("networkd has not renewed its lease")?;
    drop(process);

    let advertised = web.run("rdisc6 -1 eth0")?.split_whitespace().collect::<Vec<_>>().join(" ");
    for text in RDISC6 {
        ensure!(advertised.contains(text), "the router's advertisement does not say {text:?}: {advertised}");
    }
    say("dhclient, udhcpc, dhcpcd and systemd-networkd were told the same, and renewed their leases");
    Ok(())
}

/// Another guest has a name, and the guest itself finds out who it is.
fn asks_for_names(guest: &Guest) -> Result<()> {
    for (question, expected) in [
        ("db.shop.example A", "10.0.1.11"),
        ("db.shop.example AAAA", "fd00:1::b"),
        ("-x 10.0.1.11", "db.shop.example."),
    ] {
        let answer = guest.run(&format!("dig +short +time=2 @169.254.169.254 {question}"))?;
        ensure!(answer.trim() == expected, "{question}: {answer}");
    }
    for (page, expected) in [("local-ipv4", "10.0.1.10"), ("hostname", "web.shop.example")] {
        let url = format!("http://169.254.169.254/latest/meta-data/{page}");
        let answer = guest.run(&format!("curl --silent --show-error --fail --max-time 5 {url}"))?;
        ensure!(answer.trim() == expected, "{page}: {answer}");
    }
    Ok(())
}

/// Programs of a guest, each of which has a log.
struct Client<'a> {
    guest: &'a Guest,
    folder: &'a Path,
}

impl Client<'_> {
    fn log(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}.log"))
    }

    /// Starts a program, and waits until it has said all this.
    async fn is_told(&self, name: &str, words: &str, expected: &[&str]) -> Result<Process> {
        let enter = self.guest.enter();
        let words: Vec<&str> = [enter.as_str()].into_iter().chain(words.split_whitespace()).collect();
        let process = Process::start("nsenter", &words, &self.log(name))?;
        self.has_said(name, expected).await?;
        Ok(process)
    }

    async fn has_said(&self, name: &str, expected: &[&str]) -> Result<()> {
        let has_all = |said: &str| expected.iter().all(|text| said.contains(text));
        self.until(name, has_all).await.with_context(|| format!("{name} was to say {expected:?}"))
    }

    async fn until(&self, name: &str, is_said: impl Fn(&str) -> bool) -> Result<()> {
        let said = || fs::read_to_string(self.log(name)).unwrap_or_default();
        let is_told = async || is_said(&said()).then_some(());
        let waited = wait_for("a guest to be told its address", TOLD_AT_MOST, is_told).await;
        waited.with_context(|| format!("it has said: {}", said()))
    }
}
