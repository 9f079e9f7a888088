//! The admission service: a voter's API for joining nodes and for workers.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use photon_join_proto::v1::{
    File, JoinRequest, JoinResponse, Key, RefreshRequest, RefreshResponse, joining_server::Joining,
};
use photon_projects::{EditError, JoinError, Machine, MachineKeys, Newcomer};
use photon_records::unix_ms;
use photon_runtime::{
    errors::chain,
    pki::{is_proof, sha256_hex},
};
use tokio::{net::TcpStream, time::timeout};
use tonic::{Request, Response, Status};

use crate::{
    PROBED_PORTS, SERVICES,
    backends::{self, CHAINFIRE_SERVICES_FILE, SUPPORT_HEADER},
    credentials::{CredentialError, CredentialStore, MACHINE_KEY, ROSTER, file, is_due},
    records::{Records, roster},
    worker::signed,
};

/// By more, clocks may not differ: certificates of one machine would not count at another one.
const CLOCKS_DIFFER_MS_MAX: u64 = 5 * 60 * 1_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Where machines ask.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) records: Records,
    pub(crate) papers: CredentialStore,
    /// Of the certificates that are issued.
    pub(crate) lifetime: Duration,
    /// A new node gets the metadata backends that the files in this directory name.
    pub(crate) config_dir: PathBuf,
}

#[tonic::async_trait]
impl Joining for Admission {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let supports_chainfire = request.metadata().contains_key(SUPPORT_HEADER);
        let JoinRequest { secret, name, address, unix_ms: theirs_ms, keys, is_listening } =
            request.into_inner();
        check_clock(theirs_ms, unix_ms())?;
        let address: IpAddr = address
            .parse()
            .map_err(|_detail| Status::invalid_argument("the address is not an IP address"))?;
        let newcomer = Newcomer { name, address, keys: named(&keys)? };
        // Nobody is let in who cannot get what belongs to it.
        let papers = || {
            let own = self.papers.certify((&newcomer.name, address), &keys, self.lifetime)?;
            Ok(([own, self.papers.shared()?].concat(), self.papers.for_voters()?))
        };
        let (mut files, for_voters) = papers().map_err(|error| unprepared(&error))?;
        let on_chainfire = backends::on_chainfire(&self.config_dir).map_err(|error| unprepared(&error))?;
        if !on_chainfire.is_empty() {
            if !supports_chainfire {
                return Err(Status::failed_precondition(
                    "this cloud has services on ChainFire; upgrade `photon` on the new node first",
                ));
            }
            files.push(file(CHAINFIRE_SERVICES_FILE, backends::lines(&on_chainfire)));
        }
        // Without a valid token, nobody makes this node connect anywhere.
        if is_listening
            && self
                .records
                .editor
                .join_tokens()
                .await
                .is_ok_and(|valid| valid.contains_key(&sha256_hex(&secret)))
        {
            check_reachable(address).await?;
        }
        let joined = self.records.editor.join(&sha256_hex(&secret), &newcomer).await;
        let (machine, others) = joined.map_err(|error| refusal(&error))?;
        tracing::info!(machine = machine.name, %address, voter = machine.voter, "a machine has joined");
        files.push(file(ROSTER, roster(others.iter().chain([&machine])).text()));
        if machine.voter {
            files.extend(for_voters);
        }
        Ok(Response::new(JoinResponse { number: machine.number, voter: machine.voter, files }))
    }

    async fn refresh(&self, request: Request<RefreshRequest>) -> Result<Response<RefreshResponse>, Status> {
        let RefreshRequest { keys, unix_ms: theirs_ms, signature } = request.into_inner();
        check_clock(theirs_ms, unix_ms())?;
        let shown = named(&keys)?;
        let is_proven = |key: &Key| {
            name_of(key) == MACHINE_KEY && is_proof(&key.public_key, &signed(theirs_ms), &signature)
        };
        if !keys.iter().any(is_proven) {
            return Err(Status::permission_denied("the request is not signed by the node's key"));
        }
        let machines = self.records.machines().await;
        let machines = machines.map_err(|error| Status::unavailable(chain(&error).to_string()))?;
        let machine = machines.iter().find(|it| it.keys.get(MACHINE_KEY) == shown.get(MACHINE_KEY));
        let machine = machine.ok_or_else(|| Status::permission_denied(crate::server::REMOVED))?;
        let mut files = vec![file(ROSTER, roster(machines.iter()).text())];
        files.extend(self.renewed(machine, &keys).map_err(|error| unprepared(&error))?);
        Ok(Response::new(RefreshResponse { files }))
    }
}

impl Admission {
    /// Certificates for those of the keys that are due and that the machine's record names, and what a new voter needs.
    fn renewed(&self, machine: &Machine, keys: &[Key]) -> Result<Vec<File>, CredentialError> {
        let is_named = |key: &&Key| machine.keys.get(&name_of(key)) == Some(&sha256_hex(&key.public_key));
        let due = keys.iter().filter(|key| is_due(key.expires_unix_s, unix_ms() / 1_000, self.lifetime));
        let mut files =
            self.papers.certify((&machine.name, machine.address), due.filter(is_named), self.lifetime)?;
        if machine.voter {
            files.extend(self.papers.for_voters()?);
        }
        Ok(files)
    }
}

/// What the files of a key are called at its machine.
fn name_of(key: &Key) -> String {
    format!("{}-1", key.service)
}

/// Keys as records have them. There is one for each service at most, so that nobody has many certificates made.
fn named(keys: &[Key]) -> Result<MachineKeys, Status> {
    let named: MachineKeys = keys.iter().map(|key| (name_of(key), sha256_hex(&key.public_key))).collect();
    if named.len() < keys.len() || !named.contains_key(MACHINE_KEY) {
        let services = SERVICES.join(", ");
        return Err(Status::invalid_argument(format!("keys: expected one each of {services}")));
    }
    Ok(named)
}

async fn check_reachable(address: IpAddr) -> Result<(), Status> {
    for port in PROBED_PORTS {
        if !matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await, Ok(Ok(_))) {
            return Err(Status::failed_precondition(format!(
                "the cloud cannot reach this node at {address}, TCP port {port}; open the ports of install.md in the firewall, or correct --address"
            )));
        }
    }
    Ok(())
}

/// Refuses a machine whose clock is wrong, before anything else: nothing works there.
fn check_clock(theirs_ms: u64, own_ms: u64) -> Result<(), Status> {
    let apart_ms = theirs_ms.abs_diff(own_ms);
    if apart_ms <= CLOCKS_DIFFER_MS_MAX {
        return Ok(());
    }
    let (minutes, side) = (apart_ms / 60_000, if theirs_ms > own_ms { "ahead of" } else { "behind" });
    Err(Status::failed_precondition(format!(
        "the clock of this node is {minutes} minutes {side} the cloud's; set it, e.g. by `timedatectl set-ntp true`"
    )))
}

fn unprepared(error: &CredentialError) -> Status {
    match error {
        CredentialError::Unreadable { .. } => {
            Status::failed_precondition(format!("the cloud is not ready for new nodes: {}", chain(error)))
        }
        _ => Status::invalid_argument(chain(error).to_string()),
    }
}

fn refusal(error: &JoinError) -> Status {
    let words = chain(error).to_string();
    match error {
        JoinError::Unknown | JoinError::Used | JoinError::Expired => Status::permission_denied(words),
        JoinError::Name(_) | JoinError::Address { .. } => Status::already_exists(words),
        JoinError::Edit(EditError::Invalid { .. }) => Status::invalid_argument(words),
        JoinError::Edit(_) => Status::unavailable(words),
    }
}

#[cfg(test)]
mod tests;
