//! The FlashDNS workload: clients read and write record sets through the API, and DNS responses are compared
//! with the stored records.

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
    backend::{MetadataBackend, START_TIMEOUT},
    client::is_definite_failure,
    program::{Program, address, configuration},
    schemas::{ServiceSchema, ZONE, dns_name},
};
use crate::{
    dns::{DnsClient, Query, QueryLoop},
    faults::{
        check::Violations,
        history::{Action, Outcome},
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
/// The offset of the low byte of ANCOUNT in a DNS message.
const ANCOUNT_OFFSET: usize = 7;

/// Creates clients for the FlashDNS API.
#[derive(Debug)]
pub(super) struct FlashDns {
    credentials: ClientTls,
}

impl FlashDns {
    /// Starts FlashDNS and creates the zone.
    pub(super) async fn start(
        metadata: &MetadataBackend,
        schema: ServiceSchema,
        dir: &Path,
    ) -> Result<(Program, Self)> {
        let config = dir.join("flashdns.json");
        let settings = vec![("dns", json!({ "listen": [address(DNS_PORT)], "workers": 1 }))];
        std::fs::write(&config, configuration(metadata, schema, API_PORT, dir, settings)?)?;
        let binary = crate::cloud::binary("flashdns")?.display().to_string();
        let command = vec![binary, "--config".to_owned(), config.display().to_string()];
        let mut program = Program::start(command, &dir.join("flashdns.log"))?;
        let flashdns = Self { credentials: metadata.plan.credentials()? };
        flashdns.create_zone(&mut program).await?;
        Ok((program, flashdns))
    }

    async fn create_zone(&self, program: &mut Program) -> Result<()> {
        let (channel, token) = self.channel()?;
        let mut zones = ZonesClient::with_interceptor(channel, token);
        let request = CreateZoneRequest { name: ZONE.to_owned(), ..CreateZoneRequest::default() };
        let timeout = Timeout::new("FlashDNS to have a zone", START_TIMEOUT);
        while let Err(status) = zones.create_zone(request.clone()).await {
            if status.code() == Code::AlreadyExists {
                break;
            }
            program.ensure_running()?;
            timeout.tick().await.with_context(|| format!("last error: {status}"))?;
        }
        Ok(())
    }

    fn channel(&self) -> Result<(Channel, BearerToken)> {
        let endpoint = self.credentials.endpoint(&format!("https://{}", address(API_PORT)))?;
        Ok((endpoint.timeout(TIMEOUT).connect_lazy(), self.credentials.bearer()))
    }

    pub(super) fn client(&self) -> Result<Zone> {
        let (channel, token) = self.channel()?;
        Ok(Zone(RecordSetsClient::with_interceptor(channel, token)))
    }
}

/// Returns the DNS response for each key.
pub(super) fn query_all<'a>(keys: impl IntoIterator<Item = &'a str>) -> Result<Vec<(String, Vec<u8>)>> {
    let mut client = DnsClient::new(DNS_PORT, TIMEOUT)?;
    keys.into_iter()
        .map(|key| Ok((key.to_owned(), client.query(&Query::new(&dns_name(key), TXT))?)))
        .collect()
}

/// Queries the zone's SOA continuously. FlashDNS must answer during every store fault.
pub(super) fn start_soa_queries() -> QueryLoop {
    QueryLoop::start(DNS_PORT, Query::new(ZONE, SOA), |response| response.get(ANCOUNT_OFFSET) == Some(&1))
}

/// Reports responses that differ from the stored records.
pub(super) fn check(responses: &[(String, Vec<u8>)], records: &Records) -> Violations {
    let mismatches = responses.iter().filter(|(key, response)| match records.get(key) {
        Some((_, value)) => !response.windows(value.len()).any(|part| part == value.as_bytes()),
        None => response.get(ANCOUNT_OFFSET) != Some(&0),
    });
    mismatches
        .map(|(key, response)| format!("{key} is {:?}, but the response was {response:x?}", records.get(key)))
        .collect()
}

/// A client for the zone's record sets.
#[derive(Clone, Debug)]
pub(in crate::faults) struct Zone(RecordSetsClient<InterceptedService<Channel, BearerToken>>);

impl Requests for Zone {
    async fn execute(&mut self, _shared: &Shared, key: &str, action: &Action, _rng: &mut StdRng) -> Outcome {
        match action {
            Action::Get => self.get(key).await,
            Action::List => Outcome::Failed("lists are not supported".to_owned()),
            Action::Put(value) => self.change(vec![change(key, None, Some(value))]).await,
            Action::Swap(version, value) => self.change(vec![change(key, Some(*version), Some(value))]).await,
            Action::Delete(version) => self.change(vec![change(key, Some(*version), None)]).await,
            Action::Pair(other, value) => {
                self.change([key, other].map(|key| change(key, None, Some(value))).to_vec()).await
            }
            Action::SwapAll(swaps) => {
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
            GetRecordSetRequest { zone: ZONE.to_owned(), name: dns_name(key), r#type: "TXT".to_owned() };
        match self.0.get_record_set(request).await {
            Ok(response) => {
                let record_set = response.into_inner();
                let text = record_set.data.first().map(|text| text.trim_matches('"').to_owned());
                Outcome::Observed(record_set.version, text.unwrap_or_default())
            }
            Err(status) if status.code() == Code::NotFound => Outcome::Observed(0, String::new()),
            Err(status) => Outcome::Failed(status.to_string()),
        }
    }

    async fn change(&mut self, changes: Vec<RecordSetChange>) -> Outcome {
        let request =
            ChangeRecordSetsRequest { zone: ZONE.to_owned(), changes, ..ChangeRecordSetsRequest::default() };
        match self.0.change_record_sets(request).await {
            Ok(response) => Outcome::Done(response.into_inner().version),
            Err(status) if is_definite_failure(&status) => Outcome::Failed(status.to_string()),
            Err(status) => Outcome::Unknown(status.to_string()),
        }
    }
}

/// Builds a change. `version` is `None` for no precondition, 0 if the record set must be absent, or else the
/// expected version.
fn change(key: &str, version: Option<u64>, value: Option<&String>) -> RecordSetChange {
    let precondition = match version {
        None => Precondition::None,
        Some(0) => Precondition::Absent,
        Some(_) => Precondition::Present,
    };
    RecordSetChange {
        name: dns_name(key),
        r#type: "TXT".to_owned(),
        ttl_s: TTL_S,
        data: value.into_iter().map(|value| format!("\"{value}\"")).collect(),
        precondition: precondition.into(),
        version: version.unwrap_or_default(),
        ..RecordSetChange::default()
    }
}
