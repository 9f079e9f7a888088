//! Finds the servers of the node's network file systems, which hold storage pools and backups.
//!
//! Only the mount table is read, so a server that hangs does not block the caller.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, SocketAddr},
};

use photon_addresses::link::is_routable;

/// The mount options that hold server addresses: NFS and CIFS have `addr`, and CephFS has `mon_addr`.
const ADDRESS_OPTIONS: [&str; 3] = ["addr", "mountaddr", "mon_addr"];
const SERVERS_MAX: usize = 256;

pub(super) fn file_servers() -> io::Result<BTreeSet<IpAddr>> {
    let table = fs::read("/proc/self/mountinfo")?;
    Ok(parse(&String::from_utf8_lossy(&table)))
}

/// Parses proc_pid_mountinfo(5), whose lines end in ` - TYPE SOURCE OPTIONS`.
fn parse(table: &str) -> BTreeSet<IpAddr> {
    let mut servers = BTreeSet::new();
    for (_, tail) in table.lines().filter_map(|line| line.split_once(" - ")) {
        let mut fields = tail.split(' ').skip(1);
        let source = fields.next().unwrap_or_default();
        let options = fields.next().unwrap_or_default();
        // `HOST[:PORT],...:/PATH`, as CephFS and FUSE file systems write it.
        if let Some((hosts, _)) = source.split_once(":/") {
            let hosts = hosts.rsplit('@').next().unwrap_or_default();
            servers.extend(hosts.split(',').filter_map(parse_host));
        }
        for (name, value) in options.split(',').filter_map(|option| option.split_once('=')) {
            if ADDRESS_OPTIONS.contains(&name) {
                servers.extend(value.split('/').filter_map(parse_host));
            }
        }
    }
    let remote = servers.into_iter().filter(|server| is_routable(*server) && !server.is_unspecified());
    remote.take(SERVERS_MAX).collect()
}

/// Parses an address with an optional port.
fn parse_host(text: &str) -> Option<IpAddr> {
    let address = match text.parse::<SocketAddr>() {
        Ok(socket) => socket.ip(),
        Err(_) => text.trim_matches(['[', ']']).parse::<IpAddr>().ok()?,
    };
    Some(address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_servers_of_network_file_systems() {
        let mounts = [
            "ext4 /dev/sda1 rw",
            "nfs4 nas:/pool rw,vers=4.2,clientaddr=192.0.2.100,addr=192.0.2.1",
            "cifs //nas/backups rw,vers=3.1.1,addr=2001:0db8:0000:0000:0000:0000:0000:0002,soft",
            "ceph 192.0.2.3:6789,[2001:db8::4]:6789:/ rw,name=admin",
            "ceph admin@fsid.cephfs=/ rw,mon_addr=192.0.2.5:6789/192.0.2.6:6789",
            "fuse.sshfs backup@192.0.2.7:/srv rw,user_id=0",
            "nfs localhost:/own rw,addr=127.0.0.1",
            "tmpfs  rw",
        ];
        let table = mounts.map(|mount| format!("36 25 0:40 / /mnt/a\\040b rw shared:1 - {mount}\n")).concat();
        let servers: Vec<_> = parse(&table).iter().map(ToString::to_string).collect();
        let expected = "192.0.2.1 192.0.2.3 192.0.2.5 192.0.2.6 192.0.2.7 2001:db8::2 2001:db8::4";
        assert_eq!(servers.join(" "), expected);
    }
}
