//! Renews credentials on a node without the CA's key. It polls a voter every second, and fails over to another.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use photon_join_proto::v1::{File, Key, RefreshRequest, joining_client::JoiningClient};
use photon_records::unix_ms;
use photon_runtime::{ClientTls, Condition, client::ClientError, errors::chain, pki::prove};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use crate::{
    SERVICES,
    credentials::{BYTES_MAX, CredentialError, CredentialStore, MACHINE_KEY},
    reached_at,
};

/// Between two questions.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// After so long, the next voter is asked.
const ANSWER_WITHIN: Duration = Duration::from_millis(1_500);
/// A certificate with less time left would not last through the start of a process.
const START_S: u64 = 3;

/// Why the papers are not known to be the newest.
#[derive(Debug, thiserror::Error)]
enum Stale {
    #[error(transparent)]
    Papers(#[from] CredentialError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{voter}: {words}")]
    Voter { voter: IpAddr, words: String },
    #[error("the roster names no voter")]
    Nobody,
}

/// Asks for a machine.
#[derive(Debug)]
pub(crate) struct Worker {
    papers: CredentialStore,
    tls: ClientTls,
    /// Who has answered last.
    voter: Option<(IpAddr, Channel)>,
}

/// What a machine signs to prove who it is.
pub(crate) fn signed(unix_ms: u64) -> Vec<u8> {
    format!("photon-join refresh {unix_ms}").into_bytes()
}

impl Worker {
    pub(crate) fn new(papers: CredentialStore) -> Result<Self, CredentialError> {
        let tls = ClientTls { ca_pem: Some(papers.authority_pem()?.into_bytes()), ..ClientTls::default() };
        Ok(Self { papers, tls, voter: None })
    }

    /// Asks for as long as a certificate has expired. Voters may start much later than this machine.
    pub(crate) async fn until_certified(mut self) -> Result<(), CredentialError> {
        let mut told = String::new();
        while self.keys()?.iter().any(|key| key.expires_unix_s < unix_ms() / 1_000 + START_S) {
            let why = self.refresh().await.err().map(|error| chain(&error).to_string());
            if let Some(why) = why.filter(|why| *why != told) {
                tracing::warn!(
                    error = why,
                    "the certificates have expired, and no voter has renewed them yet"
                );
                told = why;
            }
            sleep(ASK_EVERY).await;
        }
        Ok(())
    }

    /// Whether one of these voters says that the machine was removed.
    pub(crate) async fn is_removed(&self, voters: &[SocketAddr]) -> bool {
        for voter in voters {
            let (Ok(endpoint), Ok(request)) =
                (self.tls.endpoint(&format!("https://{voter}")), self.request())
            else {
                continue;
            };
            match self.ask(endpoint.connect_lazy(), request).await {
                Ok(_) => return false,
                Err(words) if words.contains("was removed from the cloud") => return true,
                Err(_) => {}
            }
        }
        false
    }

    /// Asks for ever.
    pub(crate) async fn keep(mut self, condition: Condition) {
        condition.not_ready("no voter was asked yet");
        loop {
            match self.refresh().await {
                Ok(()) => condition.ok(),
                Err(error) => condition.not_ready(chain(&error).to_string()),
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Asks the voters in turn, beginning with who has answered last, and writes down the first answer.
    async fn refresh(&mut self) -> Result<(), Stale> {
        let last = self.voter.take();
        let mut voters: Vec<IpAddr> = self.papers.roster()?.voters().collect();
        voters.sort_by_key(|voter| last.as_ref().is_none_or(|(last, _)| last != voter));
        let mut failed = Stale::Nobody;
        for voter in voters {
            let channel = match last.as_ref().filter(|(last, _)| *last == voter) {
                Some((_, channel)) => channel.clone(),
                None => self.tls.endpoint(&format!("https://{}", reached_at(voter)))?.connect_lazy(),
            };
            match self.ask(channel.clone(), self.request()?).await {
                Ok(files) => {
                    self.voter = Some((voter, channel));
                    return Ok(self.papers.keep(&files)?);
                }
                Err(words) => failed = Stale::Voter { voter, words },
            }
        }
        Err(failed)
    }

    async fn ask(&self, channel: Channel, request: RefreshRequest) -> Result<Vec<File>, String> {
        let mut client = JoiningClient::new(channel).max_decoding_message_size(BYTES_MAX);
        let answer = timeout(ANSWER_WITHIN, client.refresh(request)).await;
        let answer = answer.map_err(|_late| "it does not answer".to_owned())?;
        Ok(answer.map_err(|status| self.tls.explain(&status))?.into_inner().files)
    }

    fn request(&self) -> Result<RefreshRequest, CredentialError> {
        let unix_ms = unix_ms();
        let signature = prove(&self.papers.text(&format!("{MACHINE_KEY}.key"))?, &signed(unix_ms))?;
        Ok(RefreshRequest { keys: self.keys()?, unix_ms, signature: signature.into() })
    }

    /// The keys that this machine has joined with.
    fn keys(&self) -> Result<Vec<Key>, CredentialError> {
        let keys = self.papers.certificates()?.into_iter().filter_map(|(name, it)| {
            let service = name.strip_suffix("-1").filter(|service| SERVICES.contains(service))?.to_owned();
            Some(Key { service, public_key: it.public_key.into(), expires_unix_s: it.expires_unix_s })
        });
        Ok(keys.collect())
    }
}
