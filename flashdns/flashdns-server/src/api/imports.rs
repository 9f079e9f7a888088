//! Zone imports: parses, stores and serves a zone file, and streams progress to the caller.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use flashdns_core::{Name, present::Included, tsig};
use flashdns_proto::v1;
use futures::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use tokio::task::JoinSet;
use tonic::Status;

use super::{Api, ImportPermit, settings, status, tsig_keys, zone_name};
use crate::{
    client, clock,
    editor::{EditError, Stored, ZoneName},
    import::{self, Progress, ZoneFile},
    import_filter::{Apex, ApexRecords},
    plan::{self, Author},
    text::{self, ImportInput, TextError},
};

/// How long an import waits until the zone is fully compiled and served.
const SERVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Like [`SERVE_TIMEOUT`], for streaming calls, which receive progress updates while they wait.
const STREAMING_SERVE_TIMEOUT: Duration = Duration::from_secs(300);

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The size of file that a member may always import, since comments use no quota.
const FILE_BYTES_FREE: u64 = 1 << 20;

/// How much larger than its quota a member's file may become in memory.
const EXPANSION_FACTOR: u64 = 4;

/// A validated import request.
#[derive(Debug)]
pub(super) struct ImportRequest {
    pub(super) name: ZoneName,
    source: Source,
    included: Included,
    apex: Apex,
    serve_timeout: Duration,
}

#[derive(Debug)]
enum Source {
    File(Bytes),
    Transfer { primary: String, key: Option<Box<tsig::Key>> },
}

/// The result of an import.
#[derive(Debug)]
pub(super) struct ImportOutcome {
    pub(super) name: ZoneName,
    pub(super) stored: Stored,
    pub(super) records: u64,
    pub(super) notes: Vec<String>,
}

impl ImportRequest {
    /// Builds a unary import with the first release's semantics: the file's SOA and NS records always replace
    /// the zone's.
    pub(super) fn from_text(name: &str, zone_file: String) -> Result<ImportRequest, Status> {
        let name = zone_name(name)?;
        let source = Source::File(zone_file.into());
        Ok(ImportRequest {
            name,
            source,
            included: Included::new(),
            apex: Apex::File,
            serve_timeout: SERVE_TIMEOUT,
        })
    }

    pub(super) fn from_file_request(request: v1::ImportZoneFileRequest) -> Result<ImportRequest, Status> {
        let apex = parse_apex(request.apex)?;
        let included = request.included.into_iter().map(|file| (file.name, file.text.into())).collect();
        let name = zone_name(&request.name)?;
        let source = Source::File(request.zone_file);
        Ok(ImportRequest { name, source, included, apex, serve_timeout: STREAMING_SERVE_TIMEOUT })
    }

    pub(super) fn from_transfer_request(
        request: v1::ImportZoneTransferRequest,
    ) -> Result<ImportRequest, Status> {
        let primary = match settings::parse_address(&request.primary) {
            Ok(address) => address.to_string(),
            Err(_) => {
                let (host, port) = request.primary.split_once(':').unwrap_or((&request.primary, "53"));
                if Name::parse(host).is_err() || !matches!(port.parse::<u16>(), Ok(1..)) {
                    return Err(status::invalid(
                        "primary",
                        status::quoted(&request.primary),
                        "HOST or HOST:PORT",
                    ));
                }
                format!("{host}:{port}")
            }
        };
        let key = request.key.as_ref().map(tsig_keys::parse).transpose()?.map(|parsed| Box::new(parsed.key));
        let name = zone_name(&request.name)?;
        let source = Source::Transfer { primary, key };
        Ok(ImportRequest {
            name,
            source,
            included: Included::new(),
            apex: parse_apex(request.apex)?,
            serve_timeout: STREAMING_SERVE_TIMEOUT,
        })
    }
}

fn parse_apex(number: i32) -> Result<Apex, Status> {
    match v1::Apex::try_from(number) {
        Ok(v1::Apex::Auto) => Ok(Apex::Auto),
        Ok(v1::Apex::Zone) => Ok(Apex::Zone),
        Ok(v1::Apex::File) => Ok(Apex::File),
        Err(_unknown) => Err(status::invalid("apex", number, "0, 1 or 2")),
    }
}

impl Source {
    async fn fetch(self, zone: &ZoneName) -> Result<Bytes, Status> {
        let (primary, key) = match self {
            Source::File(file) => return Ok(file),
            Source::Transfer { primary, key } => (primary, key.map(|key| *key)),
        };
        let zone = Name::from_wire(&zone.wire).map_err(|error| status::bad_text("name", &error.into()))?;
        let text = client::axfr(&primary, &zone, key).await;
        text.map(Bytes::from)
            .map_err(|error| Status::failed_precondition(format!("AXFR from {primary} failed: {error:#}")))
    }
}

/// Imports a file.
pub(super) async fn run(
    api: &Api,
    request: ImportRequest,
    author: &Author,
    progress: &Progress,
) -> Result<ImportOutcome, Status> {
    let ImportRequest { name, source, included, apex, serve_timeout } = request;
    api.require_feature_level(api.editor.member_project()).await?;
    let bytes_max = expansion_limit(api, &source, &included).await?;
    let permit = api.acquire_import_permit().await?;
    let file = source.fetch(&name).await?;
    let current_apex = read_apex_records(api, &name).await?;
    let input = ImportInput { file, included, apex, current_apex, bytes_max };
    let (file, mut notes) = parse(name.clone(), input, Arc::clone(&permit)).await?;
    // Take the start time now, after waiting for the permit and parsing the file.
    let author = Author { at_unix_ms: clock::unix_ms(), ..author.clone() };
    let before = api.zone_answering(&name);
    let stored = import::import(&api.editor, &name, &file, &author, progress).await?;
    api.sweep.notify_one();
    api.wait_served_with_timeout(&name, stored.version, serve_timeout).await;
    api.settle_delegations().await;
    // The delegations of subzones may have changed the zone again.
    let stored = api.editor.find(&name).await.ok().flatten().unwrap_or(stored);
    notes.extend(progress.notes());
    notes.extend(api.hidden_by(&name).await.unwrap_or_default());
    notes.extend(api.lost_by_zone(before, &name).await);
    notes.extend(api.expire_note(&name, &stored.zone));
    Ok(ImportOutcome { name, stored, records: file.records, notes })
}

/// Refuses a member's file that is larger than the quota, and returns the size that it may expand to.
async fn expansion_limit(api: &Api, source: &Source, included: &Included) -> Result<Option<usize>, Status> {
    let (Some(project), Source::File(file)) = (api.editor.member_project(), source) else { return Ok(None) };
    let account = api.editor.account(project).await?;
    let limit = account.limits.bytes.max(account.usage().bytes).max(FILE_BYTES_FREE);
    let bytes = file.len() + included.values().map(Vec::len).sum::<usize>();
    if bytes as u64 > limit {
        return Err(Status::resource_exhausted(format!(
            "the zone file has {bytes} bytes, and the project's DNS quota is {} bytes",
            account.limits.bytes
        )));
    }
    Ok(usize::try_from(limit.saturating_mul(EXPANSION_FACTOR)).ok())
}

/// Reads the zone's current SOA and NS sets. Returns `None` if the zone does not exist.
async fn read_apex_records(api: &Api, name: &ZoneName) -> Result<Option<ApexRecords>, EditError> {
    let Some(Stored { zone, .. }) = api.editor.find(name).await? else { return Ok(None) };
    let servers = api.editor.name_servers(name, &zone).await?;
    let soa = text::rrset(&plan::soa_set(&zone)).ok();
    let servers = servers.and_then(|servers| text::rrset(&servers).ok());
    Ok(match (soa, servers) {
        (Some(soa), Some(servers)) => Some(ApexRecords { soa, servers }),
        // Apex records that cannot be parsed are replaced with the rest of the zone.
        _ => None,
    })
}

/// Parses the file on a blocking thread, because a large one would stall the other RPCs on this thread.
async fn parse(
    name: ZoneName,
    input: ImportInput,
    permit: ImportPermit,
) -> Result<(ZoneFile, Vec<String>), Status> {
    let parsed: Result<Result<_, TextError>, _> = tokio::task::spawn_blocking(move || {
        // A cancelled call does not stop the parser.
        let _permit = permit;
        text::zone_file(&name, &input)
    })
    .await;
    let parsed =
        parsed.map_err(|error| Status::internal(format!("the zone file parser crashed: {error}")))?;
    parsed.map_err(|error| status::bad_text("zone_file", &error))
}

/// Runs `work` and streams periodic progress messages, followed by its result.
pub(super) fn with_progress(
    work: BoxFuture<'static, Result<v1::ImportZoneFileResponse, Status>>,
    progress: Arc<Progress>,
) -> BoxStream<'static, Result<v1::ImportZoneFileResponse, Status>> {
    let ticker = tokio::time::interval(PROGRESS_INTERVAL);
    // Use a separate task, so that a caller that stops reading cannot stall the import while it holds shared
    // locks.
    let mut task = JoinSet::new();
    task.spawn(work);
    futures::stream::unfold(Some((task, ticker)), move |state| {
        let progress = Arc::clone(&progress);
        async move {
            let (mut task, mut ticker) = state?;
            tokio::select! {
                done = task.join_next() => {
                    let crashed = |error| Err(Status::internal(format!("the import crashed: {error}")));
                    Some((done?.unwrap_or_else(crashed), None))
                }
                _ = ticker.tick() => {
                    let (stored, record_sets) = progress.now();
                    let message = v1::ImportZoneFileResponse { stored, record_sets, ..Default::default() };
                    Some((Ok(message), Some((task, ticker))))
                }
            }
        }
    })
    .boxed()
}
