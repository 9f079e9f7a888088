//! Renews credentials on a node without the CA's key. It polls a voter every second, and fails over to
//! another.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use photon_join_proto::v1::{File, Key, RefreshRequest, joining_client::JoiningClient};
use photon_records::unix_ms;
use photon_runtime::{
    ClientTls, Condition,
    client::ClientError,
    errors::chain,
    next_tick,
    pki::{is_signed_by, prove, sha256_hex},
};
use tokio::time::{sleep, timeout};
use tonic::{Request, transport::Channel};

use crate::{
    SERVICES,
    credentials::{CA_CERT_FILE, CredentialError, CredentialStore, RESPONSE_BYTES_MAX, ROSTER, VOTER_FILES},
    join_service_address,
};

/// The SHA-256 of the caller's roster file. A voter omits an equal roster, whose size grows with the cloud.
pub const ROSTER_HASH_HEADER: &str = "photon-roster-sha256";

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for a voter before trying the next one.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Minimum remaining validity for a certificate to last through process startup.
const STARTUP_MARGIN_S: u64 = 3;

/// An error from refreshing the credentials.
#[derive(Debug, thiserror::Error)]
enum RefreshError {
    #[error(transparent)]
    Credential(#[from] CredentialError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{voter}: {message}")]
    Voter { voter: IpAddr, message: String },
    #[error("the roster names no voter")]
    NoVoters,
}

/// Fetches a worker node's certificates and roster from the voters.
#[derive(Debug)]
pub struct Worker {
    credential_store: CredentialStore,
    tls: ClientTls,
    /// The voter that responded last, and the channel to it.
    voter: Option<(IpAddr, Channel)>,
}

/// Returns the message that a node signs to authenticate a refresh request.
pub fn message_to_sign(unix_ms: u64) -> Vec<u8> {
    format!("photon-join refresh {unix_ms}").into_bytes()
}

impl Worker {
    /// Reads the CA's certificate. No voter is called yet.
    pub fn new(credential_store: CredentialStore) -> Result<Self, CredentialError> {
        let tls = ClientTls {
            ca_pem: Some(credential_store.authority_pem()?.into_bytes()),
            ..ClientTls::default()
        };
        Ok(Self { credential_store, tls, voter: None })
    }

    /// Refreshes until all certificates are valid. Has no timeout, because the voters may start much later
    /// than this node.
    pub async fn wait_for_valid_certificates(mut self) -> Result<(), CredentialError> {
        let mut last_logged = String::new();
        while self.keys()?.iter().any(|key| key.expires_unix_s < unix_ms() / 1_000 + STARTUP_MARGIN_S) {
            let reason = self.refresh().await.err().map(|error| chain(&error).to_string());
            if let Some(reason) = reason.filter(|reason| *reason != last_logged) {
                tracing::warn!(
                    error = reason,
                    "the certificates are not valid at this time or address, and no voter has renewed them yet"
                );
                last_logged = reason;
            }
            sleep(REFRESH_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns true if one of `voters` reports that this node was removed.
    pub(crate) async fn is_removed(&self, voters: &[SocketAddr]) -> bool {
        for voter in voters {
            let Ok(endpoint) = self.tls.endpoint(&format!("https://{voter}")) else { continue };
            let Ok(request) = self.request() else { continue };
            match self.send_refresh(endpoint.connect_lazy(), request).await {
                Ok(_) => return false,
                Err(message) if message.contains("was removed from the cloud") => return true,
                Err(_) => {}
            }
        }
        false
    }

    /// Refreshes the credentials in an endless loop and reports each result to `condition`.
    pub async fn refresh_periodically(mut self, condition: Condition) {
        condition.not_ready("no voter has been contacted yet");
        loop {
            match self.refresh().await {
                Ok(()) => condition.ok(),
                Err(error) => condition.not_ready(chain(&error).to_string()),
            }
            next_tick(REFRESH_INTERVAL).await;
        }
    }

    /// Tries each voter, starting with the one that responded last, and stores the files of the first
    /// successful response.
    async fn refresh(&mut self) -> Result<(), RefreshError> {
        let last = self.voter.take();
        self.tls.ca_pem = Some(self.credential_store.authority_pem()?.into_bytes());
        let mut voters: Vec<IpAddr> = self.credential_store.roster()?.voters().collect();
        voters.sort_by_key(|voter| last.as_ref().is_none_or(|(last, _)| last != voter));
        let mut last_error = RefreshError::NoVoters;
        for voter in voters {
            let channel = match last.as_ref().filter(|(last, _)| *last == voter) {
                Some((_, channel)) => channel.clone(),
                None => {
                    self.tls.endpoint(&format!("https://{}", join_service_address(voter)))?.connect_lazy()
                }
            };
            match self.send_refresh(channel.clone(), self.request()?).await {
                Ok(files) => {
                    self.voter = Some((voter, channel));
                    return Ok(self.store(files)?);
                }
                Err(message) => last_error = RefreshError::Voter { voter, message },
            }
        }
        Err(last_error)
    }

    fn store(&self, files: Vec<File>) -> Result<(), CredentialError> {
        let store = &self.credential_store;
        for File { name, contents } in files {
            if name == CA_CERT_FILE {
                store.accept_renewed_authority(&String::from_utf8_lossy(&contents), unix_ms() / 1_000)?;
            } else if VOTER_FILES.contains(&name.as_str()) && store.is_voter() {
                // From now on these files follow the ledger, which may be ahead of the sender's.
            } else {
                store.write(&name, &contents)?;
            }
        }
        Ok(())
    }

    async fn send_refresh(&self, channel: Channel, request: RefreshRequest) -> Result<Vec<File>, String> {
        let mut client = JoiningClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let mut request = Request::new(request);
        let roster = self.credential_store.read_text(ROSTER).unwrap_or_default();
        // The list of peers comes with the roster.
        let has_peers = !self.credential_store.peers().nodes.is_empty();
        if has_peers && let Ok(hash) = sha256_hex(roster.as_bytes()).parse() {
            request.metadata_mut().insert(ROSTER_HASH_HEADER, hash);
        }
        let response = timeout(REFRESH_TIMEOUT, client.refresh(request)).await;
        let response = response.map_err(|_elapsed| "the request timed out".to_owned())?;
        Ok(response.map_err(|status| self.tls.explain(&status))?.into_inner().files)
    }

    fn request(&self) -> Result<RefreshRequest, CredentialError> {
        let unix_ms = unix_ms();
        let private_key = self.credential_store.node_private_key()?;
        let signature = prove(&private_key, &message_to_sign(unix_ms))?;
        Ok(RefreshRequest { keys: self.keys()?, unix_ms, signature: signature.into() })
    }

    /// Returns the public keys that this node joined with, and when their certificates expire. One that is
    /// not valid yet, lacks the node's new address, or is from a CA that is being replaced, counts as missing.
    fn keys(&self) -> Result<Vec<Key>, CredentialError> {
        let new_authority = self.credential_store.ledger().unwrap_or_default().pending_authority();
        let is_current = |name: &str| {
            new_authority.as_ref().is_none_or(|authority| {
                let text = self.credential_store.read_text(&format!("{name}.crt"));
                text.is_ok_and(|text| is_signed_by(&text, authority))
            })
        };
        let claimed_address = self.credential_store.claimed_address();
        let keys = self.credential_store.certificates()?.into_iter().filter_map(|(name, certificate)| {
            let service = name.strip_suffix("-1").filter(|service| SERVICES.contains(service))?.to_owned();
            let has_address = claimed_address.is_none_or(|address| certificate.has_address(address));
            let is_valid = certificate.is_valid_at(unix_ms() / 1_000) && is_current(&name) && has_address;
            Some(Key {
                service,
                public_key: certificate.public_key.into(),
                expires_unix_s: if is_valid { certificate.expires_unix_s } else { 0 },
            })
        });
        Ok(keys.collect())
    }
}
