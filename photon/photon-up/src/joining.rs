//! `photon up --join`: makes this machine a part of a cloud that is there.
//!
//! What can be found out here is found out before the cloud is asked, and whatever it refuses leaves nothing behind. Afterwards this is a machine
//! like any other: the next `photon up` needs no token.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use photon_join::{JoinRequest, JoinResponse, JoinToken, Key, PROBED_PORTS, SERVICES, ask, is_removed};
use photon_runtime::{
    authority_sha256,
    output::remark,
    pki::{create_key, public_key, write_private},
};

use crate::{
    Options,
    deployment::lock,
    exits::now_ms,
    machine::{Machine, Part, called, checked, is_alone},
    paths::Paths,
    preflight, recovery,
};

/// Joins, unless this machine is a member. One that was removed sets its old keys and databases aside.
///
/// # Errors
/// When this machine cannot be a part of the cloud, or the cloud does not take it.
pub(crate) fn join(place: &Paths, token: &JoinToken, options: &Options) -> Result<()> {
    let kept = Machine::read(place)?;
    let authority = fs::read(place.pki().join("ca.crt")).ok().and_then(|ca| authority_sha256(&ca));
    ensure!(
        if kept.is_some() { authority == Some(token.authority().0) } else { !is_alone(place) },
        "{} holds a cloud of its own; choose another folder with --data",
        place.data.display()
    );
    if let Some(kept) = kept.as_ref().filter(|_| !is_removed(token, place.papers())) {
        remark(&format!("this node has joined already, as {}", kept.name));
        return Ok(());
    }
    let address = checked(options.address.map_or_else(|| own_address(token), Ok)?)?;
    let name = called(options.name.as_deref().or_else(|| Some(&kept.as_ref()?.name)))?;
    let wanted = Machine { number: 0, part: Part::NEW_VOTER, ..Machine::first(name, address) };
    let probed = PROBED_PORTS.map(|port| SocketAddr::new(address, port));
    if kept.is_some() {
        let _lock = lock(&place.data)?;
        preflight::bind(&probed)
            .context("this node was removed; stop it before it joins again: photon down")?;
        recovery::set_aside(place)?;
    }
    preflight::check(place, Some(&wanted), options)?;
    let _listeners = preflight::bind(&probed)?;
    let folder = place.pki();
    let is_new = !folder.exists();
    fs::create_dir_all(&folder)
        .with_context(|| format!("{} cannot be made; --data chooses another folder", folder.display()))?;
    let _lock = lock(&place.data)?;
    let asked = request(&folder, &wanted).map(|request| ask(token, request));
    match asked? {
        Ok(answer) => settle(place, wanted, &answer),
        Err(error) => {
            // What the cloud may have let in by these keys asks again with them.
            if is_new && error.has_changed_nothing() {
                fs::remove_dir_all(&folder)?;
            }
            Err(error.into())
        }
    }
}

/// The address of this machine in the network where the cloud is.
fn own_address(token: &JoinToken) -> Result<IpAddr> {
    let cloud = token.addresses().first().context("the join token names no address")?;
    let any: IpAddr =
        if cloud.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Nothing is sent: the kernel chooses the way, and so the address.
    let socket = UdpSocket::bind(SocketAddr::new(any, 0))?;
    let way = socket.connect(cloud).and_then(|()| socket.local_addr());
    Ok(way.with_context(|| format!("there is no route from this node to {cloud}"))?.ip())
}

/// What is said to the cloud, but for the secret. Keys that are there already are used again.
fn request(folder: &Path, machine: &Machine) -> Result<JoinRequest> {
    let mut keys = Vec::new();
    for service in SERVICES {
        let file = folder.join(format!("{service}-1.key"));
        if !file.exists() {
            write_private(&file, create_key()?.as_bytes())
                .with_context(|| format!("{} cannot be written", file.display()))?;
        }
        let public_key = public_key(&fs::read_to_string(&file)?)?.into();
        keys.push(Key { service: service.to_owned(), public_key, expires_unix_s: 0 });
    }
    let (name, address) = (machine.name.clone(), machine.address.to_string());
    Ok(JoinRequest { name, address, unix_ms: now_ms(), keys, is_listening: true, ..JoinRequest::default() })
}

/// Writes down what the cloud has answered. The last file is the one by which this machine knows that it has joined.
fn settle(place: &Paths, wanted: Machine, answer: &JoinResponse) -> Result<()> {
    place.papers().keep(&answer.files)?;
    let part = if answer.voter { wanted.part } else { Part::Worker };
    let machine = Machine { number: answer.number, part, ..wanted };
    machine.write(place)?;
    remark(&format!("this node is number {} of the cloud, and is called {}", machine.number, machine.name));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use photon_join::File;

    use super::*;

    #[test]
    fn taken_port_and_foreign_address_are_told_before_the_cloud_is_asked() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let refused = preflight::bind(&[address]).unwrap_err().to_string();
        let advice = "`ss -ltnp` shows by which process, and --port moves the console, DNS, S3, EC2, Neutron or Octavia";
        assert_eq!(refused, format!("{address} is in use on this node; {advice}"));
        let foreign = preflight::bind(&["192.0.2.1:7001".parse().unwrap()]).unwrap_err().to_string();
        assert!(foreign.starts_with("192.0.2.1 is not an address of this node"), "{foreign}");
        drop(taken);
        preflight::bind(&[address]).unwrap();
    }

    #[test]
    fn machine_that_asks_again_has_the_same_keys() {
        let folder = tempfile::tempdir().unwrap();
        let address = [10, 0, 0, 2].into();
        let machine = Machine {
            is_public: true,
            name: "m2".to_owned(),
            address,
            number: 0,
            part: Part::Worker,
            voters: Vec::new(),
        };
        let keys = || request(folder.path(), &machine).unwrap().keys;
        assert_eq!(keys(), keys());
        assert_eq!(keys().len(), SERVICES.len());
    }

    #[test]
    fn answer_is_written_beside_the_keys_and_nowhere_else() {
        let folder = tempfile::tempdir().unwrap();
        let place = Paths { data: folder.path().to_owned(), configs: folder.path().join("config") };
        fs::create_dir(place.pki()).unwrap();
        let part = Part::NEW_VOTER;
        let wanted = Machine {
            is_public: true,
            name: "m2".to_owned(),
            address: [10, 0, 0, 2].into(),
            number: 0,
            part,
            voters: Vec::new(),
        };
        let answer = |name: &str| JoinResponse {
            number: 2,
            voter: false,
            files: vec![File { name: name.to_owned(), contents: b"x".to_vec().into() }],
        };
        settle(&place, wanted.clone(), &answer("../ca.crt")).unwrap_err();
        assert!(Machine::read(&place).unwrap().is_none());
        settle(&place, wanted, &answer("ca.crt")).unwrap();
        let joined = Machine::read(&place).unwrap().unwrap();
        assert_eq!((joined.number, joined.part), (2, Part::Worker));
        assert!(place.pki().join("ca.crt").exists());
    }
}
