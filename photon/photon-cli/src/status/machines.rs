//! The processes of a cloud of several machines. A context names those of one machine, as of the day on which it was written.

use std::{collections::BTreeSet, net::SocketAddr, path::Path};

use photon_runtime::roster::Roster;
use photon_up::layout::JoinService;

use super::probe::Kind;

type Processes = BTreeSet<(Kind, String)>;

/// What to ask in place of `named`, if the CA's certificate is in the folder of a machine. Its roster is there also when no database answers.
pub(super) fn of_cloud(named: Processes, ca: &Path) -> Processes {
    match Roster::read(&ca.with_file_name(photon_join::ROSTER)) {
        Ok(roster) => everywhere(named, &roster),
        Err(_alone) => named,
    }
}

/// Each service at every machine, and no node of a machine that was removed.
fn everywhere(named: Processes, roster: &Roster) -> Processes {
    let addresses = || roster.machines.iter().map(|machine| machine.address);
    let at_all =
        |kind, port| addresses().map(move |ip| (kind, format!("https://{}", SocketAddr::new(ip, port))));
    let mut all: Processes = at_all(Kind::Join, JoinService::USUAL.port).collect();
    for (kind, endpoint) in named {
        let socket = endpoint.strip_prefix("https://").and_then(|socket| socket.parse::<SocketAddr>().ok());
        match (kind, socket) {
            (Kind::ChainFire | Kind::FlareDb, Some(socket)) => {
                all.extend(addresses().any(|ip| ip == socket.ip()).then_some((kind, endpoint)));
            }
            (_, Some(socket)) => all.extend(at_all(kind, socket.port())),
            (_, None) => all.extend([(kind, endpoint)]),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use photon_runtime::roster::Listed;

    use super::*;

    #[test]
    fn services_are_asked_at_every_machine_and_nothing_at_one_that_is_gone() {
        let listed = |number| Listed {
            name: String::new(),
            address: [10, 0, 0, number].into(),
            voter: true,
            keys: [].into(),
        };
        let at = |kind, place: &str| (kind, format!("https://10.0.0.{place}"));
        let named = [at(Kind::FlareDb, "1:7001"), at(Kind::FlareDb, "2:7001"), at(Kind::FlashDns, "2:7201")];
        let expected = [
            at(Kind::FlareDb, "2:7001"),
            at(Kind::FlashDns, "2:7201"),
            at(Kind::FlashDns, "3:7201"),
            at(Kind::Join, "2:7206"),
            at(Kind::Join, "3:7206"),
        ];
        assert_eq!(
            everywhere(named.into(), &Roster { machines: vec![listed(2), listed(3)] }),
            expected.into()
        );
    }
}
