//! Tests the network's DHCP, DNS and metadata services with standard client programs.
//!
//! Each DHCP client runs a hook script that prints the lease without applying it. The exception is
//! systemd-networkd, which has no hooks.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;

use super::{
    Run, print_note,
    testbed::{Guest, NetIdentity, PROJECT, Testbed},
};
use crate::{isolated::Isolated, process::Process, wait::wait_for};

/// The hook script. An address is unusable until duplicate address detection finishes, and dhclient expects
/// its script to wait for that.
const SCRIPT: &str = r#"#!/bin/sh
echo "event=$1"
env
while [ "$reason" = PREINIT6 ] && ip -6 address show dev "$interface" tentative | grep -q inet6; do
  sleep 0.1
done
"#;
/// Runs systemd-networkd with a private `/run` and D-Bus, then makes it renew its lease. A read-only `/sys`
/// stops it from waiting for udev.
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
/// Makes dhclient renew its lease immediately.
const FAST_RENEWAL: &str = "supersede dhcp-renewal-time 1;";
/// Some clients probe for address conflicts, which takes seconds.
const LEASE_TIMEOUT: Duration = Duration::from_secs(20);

/// dhclient prints this after it has written its lease file.
const LEASE_IS_STORED: &str = "bound to 10.0.1.10";

/// The expected output of each client.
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
const NETWORKD_OUTPUT: [&str; 2] =
    ["DHCPv4 address 10.0.1.10/24, gateway 10.0.1.1", "DHCPv6 address fd00:1::a/128"];
const RDISC6: [&str; 4] =
    ["Stateful address conf. : Yes", "Prefix : fd00:1::/64", "MTU : 1450 bytes", "fd00:ec2::254"];

pub(in crate::scenarios) async fn dhcp_clients_obtain_and_renew_leases(run: Run) -> Result<()> {
    Isolated::start(move || run_clients(run.dir)).outcome().await
}

async fn run_clients(dir: PathBuf) -> Result<()> {
    let mut testbed = Testbed::start(&dir).await?;
    testbed.create_network(PROJECT, 1, "--dns-domain shop.example")?;
    let web = testbed.add_guest(PROJECT, 0, NetIdentity::new(1, 10), "--dns-name web")?;
    let _db = testbed.add_guest(PROJECT, 1, NetIdentity::new(1, 11), "--dns-name db")?;
    check_dns_and_metadata(&web)?;

    let script = dir.join("script");
    fs::write(&script, SCRIPT)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    let client = Client { guest: &web, dir: &dir };
    let script = script.display();
    let files = |name: &str| format!("-lf {0}/{name}.leases -pf {0}/{name}.pid", dir.display());
    let dhclient = format!("dhclient -4 -1 -d -sf {script} {} eth0", files("dhclient"));
    let process = client.start_and_expect("dhclient", &dhclient, &DHCLIENT).await?;
    client.expect_output("dhclient", &[LEASE_IS_STORED]).await?;
    drop(process);
    let config = dir.join("dhclient.conf");
    fs::write(&config, FAST_RENEWAL)?;
    let dhclient = format!("{dhclient} -cf {}", config.display());
    let process =
        client.start_and_expect("dhclient-again", &dhclient, &["reason=REBOOT", DHCLIENT[0]]).await?;
    client.expect_output("dhclient-again", &["reason=RENEW"]).await?;
    drop(process);
    let dhclient = format!("dhclient -6 -1 -d -sf {script} {} eth0", files("dhclient-6"));
    drop(client.start_and_expect("dhclient-6", &dhclient, &DHCLIENT_6).await?);
    let udhcpc = format!("busybox udhcpc -i eth0 -f -O mtu -s {script}");
    let process = client.start_and_expect("udhcpc", &udhcpc, &UDHCPC).await?;
    process.signal(Signal::SIGUSR1)?;
    client.expect_output("udhcpc", &["event=renew"]).await?;
    drop(process);
    let options = "-o domain_name -o domain_name_servers -o interface_mtu";
    let dhcpcd = format!("dhcpcd -4 -B -f /dev/null -c {script} {options} eth0");
    let process = client.start_and_expect("dhcpcd", &dhcpcd, &DHCLIENT).await?;
    // dhcpcd can miss a signal right after running its script, so signal it until it renews.
    let has_renewed = |log: &str| process.signal(Signal::SIGUSR1).is_ok() && log.contains("reason=RENEW");
    client.wait_for_log("dhcpcd", has_renewed).await.context("dhcpcd has not renewed its lease")?;
    drop(process);
    let networkd = dir.join("networkd");
    fs::write(&networkd, NETWORKD)?;
    let networkd = format!("unshare --mount --pid --mount-proc --kill-child sh {}", networkd.display());
    let process = client.start_and_expect("networkd", &networkd, &NETWORKD_OUTPUT).await?;
    let has_renewed = |log: &str| log.matches("DHCPv4 client: ACK").count() > 1;
    client.wait_for_log("networkd", has_renewed).await.context("networkd has not renewed its lease")?;
    drop(process);

    let advertisement = web.run("rdisc6 -1 eth0")?.split_whitespace().collect::<Vec<_>>().join(" ");
    for text in RDISC6 {
        ensure!(advertisement.contains(text), "the router advertisement lacks {text:?}: {advertisement}");
    }
    print_note(
        "dhclient, udhcpc, dhcpcd and systemd-networkd got the same configuration and renewed their leases",
    );
    Ok(())
}

/// Resolves another guest's name, and reads the guest's own metadata.
fn check_dns_and_metadata(guest: &Guest) -> Result<()> {
    for (query, expected) in [
        ("db.shop.example A", "10.0.1.11"),
        ("db.shop.example AAAA", "fd00:1::b"),
        ("-x 10.0.1.11", "db.shop.example."),
    ] {
        let response = guest.run(&format!("dig +short +time=2 @169.254.169.254 {query}"))?;
        ensure!(response.trim() == expected, "{query}: {response}");
    }
    for (page, expected) in [("local-ipv4", "10.0.1.10"), ("hostname", "web.shop.example")] {
        let url = format!("http://169.254.169.254/latest/meta-data/{page}");
        let response = guest.run(&format!("curl --silent --show-error --fail --max-time 5 {url}"))?;
        ensure!(response.trim() == expected, "{page}: {response}");
    }
    Ok(())
}

/// Runs programs in a guest, each with its own log.
struct Client<'a> {
    guest: &'a Guest,
    dir: &'a Path,
}

impl Client<'_> {
    fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Starts a program and waits until its log contains all of `expected`.
    async fn start_and_expect(&self, name: &str, args: &str, expected: &[&str]) -> Result<Process> {
        let enter = self.guest.nsenter_arg();
        let args: Vec<&str> = [enter.as_str()].into_iter().chain(args.split_whitespace()).collect();
        let process = Process::start("nsenter", &args, &self.log(name))?;
        self.expect_output(name, expected).await?;
        Ok(process)
    }

    async fn expect_output(&self, name: &str, expected: &[&str]) -> Result<()> {
        let has_all = |log: &str| expected.iter().all(|text| log.contains(text));
        self.wait_for_log(name, has_all).await.with_context(|| format!("{name} should print {expected:?}"))
    }

    async fn wait_for_log(&self, name: &str, predicate: impl Fn(&str) -> bool) -> Result<()> {
        let read_log = || fs::read_to_string(self.log(name)).unwrap_or_default();
        let is_logged = async || predicate(&read_log()).then_some(());
        let result = wait_for("the DHCP client's output", LEASE_TIMEOUT, is_logged).await;
        result.with_context(|| format!("log: {}", read_log()))
    }
}
