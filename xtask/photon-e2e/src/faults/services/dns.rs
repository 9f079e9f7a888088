//! FlashDNS at work: its clients ask for record sets by its own API, and what DNS answers is held against them.

use std::path::Path;

use anyhow::{Context as _, Result};
use flashdns_proto::v1::{
    ChangeRecordSetsRequest, CreateZoneRequest, GetRecordSetRequest, RecordSetChange,
    record_set_change::Precondition, record_sets_client::RecordSetsClient, zones_client::ZonesClient,
};
use photon_runtime::client::{BearerToken, ClientTls};
use rand::rngs::StdRng;
use serde_json::json;
use tonic::{Code, service::interceptor::InterceptedService, transport::Channel};

use super::{
    access::is_refused,
    backend::{Home, STARTED_AT_MOST},
    forms::{Form, ZONE, name_of},
    program::{Program, address, configuration},
};
use crate::{
    dns::{Asking, DnsClient, Query},
    faults::{
        check::Violations,
        history::{Did, Outcome},
        load::{Shared, TIMEOUT, strong::Requests},
        verdict::Records,
    },
    wait::Timeout,
};

const API_PORT: u16 = 7500;
const DNS_PORT: u16 = 5300;
const SOA: u16 = 6;
const TXT: u16 = 16;
const TTL_S: u32 = 60;
/// Where a packet says how many answers it has, as long as they are fewer than 256.
const ANSWERS: usize = 7;

/// How it is called.
#[derive(Debug)]
pub(super) struct FlashDns {
    credentials: ClientTls,
}

impl FlashDns {
    /// Starts it with its records at home, and makes the zone.
    ///
    /// # Errors
    /// When it is not built, or does not serve in time; with its last words.
    pub(super) async fn start(home: &Home, form: Form, folder: &Path) -> Result<(Program, Self)> {
        let config = folder.join("flashdns.json");
        let own = vec![("dns", json!({ "listen": [address(DNS_PORT)], "workers": 1 }))];
        std::fs::write(&config, configuration(home, form, API_PORT, folder, own)?)?;
        let binary = crate::cloud::binary("flashdns")?.display().to_string();
        let words = vec![binary, "--config".to_owned(), config.display().to_string()];
        let mut program = Program::start(words, &folder.join("flashdns.log"))?;
        let started = Self { credentials: home.plan.credentials()? };
        started.make_zone(&mut program).await?;
        Ok((program, started))
    }

    async fn make_zone(&self, program: &mut Program) -> Result<()> {
        let (channel, token) = self.channel()?;
        let mut zones = ZonesClient::with_interceptor(channel, token);
        let request = CreateZoneRequest { name: ZONE.to_owned(), ..CreateZoneRequest::default() };
        let patience = Timeout::new("FlashDNS to have a zone", STARTED_AT_MOST);
        while let Err(status) = zones.create_zone(request.clone()).await {
            if status.code() == Code::AlreadyExists {
                break;
            }
            program.lives()?;
            patience.look_again().await.with_context(|| format!("it answers {status}"))?;
        }
        Ok(())
    }

    fn channel(&self) -> Result<(Channel, BearerToken)> {
        let endpoint = self.credentials.endpoint(&format!("https://{}", address(API_PORT)))?;
        Ok((endpoint.timeout(TIMEOUT).connect_lazy(), self.credentials.bearer()))
    }

    /// One of its clients.
    ///
    /// # Errors
    /// When the credentials cannot be used.
    pub(super) fn client(&self) -> Result<Zone> {
        let (channel, token) = self.channel()?;
        Ok(Zone(RecordSetsClient::with_interceptor(channel, token)))
    }
}

/// What DNS answers for each of these keys.
///
/// # Errors
/// When a question has no answer.
pub(super) fn answers<'a>(keys: impl IntoIterator<Item = &'a str>) -> Result<Vec<(String, Vec<u8>)>> {
    let mut asker = DnsClient::new(DNS_PORT, TIMEOUT)?;
    keys.into_iter().map(|key| Ok((key.to_owned(), asker.ask(&Query::new(&name_of(key), TXT))?))).collect()
}

/// Asks for the zone itself, whatever happens to the store.
pub(super) fn ask_always() -> Asking {
    Asking::start(DNS_PORT, Query::new(ZONE, SOA), |answer| answer.get(ANSWERS) == Some(&1))
}

/// Answers that are not what is recorded.
pub(super) fn check(answers: &[(String, Vec<u8>)], records: &Records) -> Violations {
    let differs = answers.iter().filter(|(key, answer)| match records.get(key) {
        Some((_, value)) => !answer.windows(value.len()).any(|part| part == value.as_bytes()),
        None => answer.get(ANSWERS) != Some(&0),
    });
    differs.map(|(key, answer)| format!("{key} is {:?}, answered is {answer:x?}", records.get(key))).collect()
}

/// The zone's record sets, as one of FlashDNS's clients has them.
#[derive(Clone, Debug)]
pub(in crate::faults) struct Zone(RecordSetsClient<InterceptedService<Channel, BearerToken>>);

impl Requests for Zone {
    async fn ask(&mut self, _shared: &Shared, key: &str, did: &Did, _random: &mut StdRng) -> Outcome {
        match did {
            Did::Get => self.get(key).await,
            Did::List => Outcome::Failed("it is not asked for lists".to_owned()),
            Did::Put(value) => self.change(vec![change(key, None, Some(value))]).await,
            Did::Swap(version, value) => self.change(vec![change(key, Some(*version), Some(value))]).await,
            Did::Delete(version) => self.change(vec![change(key, Some(*version), None)]).await,
            Did::Pair(other, value) => {
                self.change([key, other].map(|key| change(key, None, Some(value))).to_vec()).await
            }
            Did::SwapAll(swaps) => {
                let swaps =
                    swaps.iter().map(|swap| change(&swap.key, Some(swap.expected), Some(&swap.value)));
                self.change(swaps.collect()).await
            }
        }
    }
}

impl Zone {
    async fn get(&mut self, key: &str) -> Outcome {
        let request =
            GetRecordSetRequest { zone: ZONE.to_owned(), name: name_of(key), r#type: "TXT".to_owned() };
        match self.0.get_record_set(request).await {
            Ok(found) => {
                let found = found.into_inner();
                let text = found.data.first().map(|text| text.trim_matches('"').to_owned());
                Outcome::Saw(found.version, text.unwrap_or_default())
            }
            Err(status) if status.code() == Code::NotFound => Outcome::Saw(0, String::new()),
            Err(status) => Outcome::Failed(status.to_string()),
        }
    }

    async fn change(&mut self, changes: Vec<RecordSetChange>) -> Outcome {
        let request =
            ChangeRecordSetsRequest { zone: ZONE.to_owned(), changes, ..ChangeRecordSetsRequest::default() };
        match self.0.change_record_sets(request).await {
            Ok(changed) => Outcome::Done(changed.into_inner().version),
            Err(status) if is_refused(&status) => Outcome::Failed(status.to_string()),
            Err(status) => Outcome::Unknown(status.to_string()),
        }
    }
}

/// At any version (`None`), at none (0), or at this one.
fn change(key: &str, version: Option<u64>, value: Option<&String>) -> RecordSetChange {
    let precondition = match version {
        None => Precondition::None,
        Some(0) => Precondition::Absent,
        Some(_) => Precondition::Present,
    };
    RecordSetChange {
        name: name_of(key),
        r#type: "TXT".to_owned(),
        ttl_s: TTL_S,
        data: value.into_iter().map(|value| format!("\"{value}\"")).collect(),
        precondition: precondition.into(),
        version: version.unwrap_or_default(),
        ..RecordSetChange::default()
    }
}
