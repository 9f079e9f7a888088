//! Imports of zone files: read, written and served, with how far that is for those who wait.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use flashdns_core::{Name, present::Included, tsig};
use flashdns_proto::v1;
use futures::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use tokio::task::JoinSet;
use tonic::Status;

use super::{Api, ImportTurn, settings, status, tsig_keys, zone_name};
use crate::{
    adopt::{Apex, ApexRecords},
    client, clock,
    editor::{EditError, Stored, ZoneName},
    import::{self, Progress, ZoneFile},
    plan::{self, Author},
    text::{self, FileToRead, TextError},
};

/// How long an import waits to be served, which is when it is compiled whole.
const SERVED_WITHIN: Duration = Duration::from_secs(10);

/// The same for callers who are told meanwhile that it goes on.
const WATCHED_SERVED_WITHIN: Duration = Duration::from_secs(300);

/// How often they are told.
const TOLD_EVERY: Duration = Duration::from_millis(500);

/// The size of file that a member may always import, since comments use no quota.
const FILE_BYTES_FREE: u64 = 1 << 20;

/// How much larger than its quota a member's file may become in memory.
const EXPANSION_FACTOR: u64 = 4;

/// A file that somebody wants to import.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) name: ZoneName,
    source: Source,
    included: Included,
    apex: Apex,
    served_within: Duration,
}

#[derive(Debug)]
enum Source {
    File(Bytes),
    Transfer { primary: String, key: Option<Box<tsig::Key>> },
}

/// What became of it.
#[derive(Debug)]
pub(super) struct Imported {
    pub(super) name: ZoneName,
    pub(super) stored: Stored,
    pub(super) records: u64,
    pub(super) notes: Vec<String>,
}

impl Asked {
    /// As the first release has it: the file's records are the zone's, whoever wrote them.
    pub(super) fn plain(name: &str, zone_file: String) -> Result<Asked, Status> {
        let (name, source) = (zone_name(name)?, Source::File(zone_file.into()));
        Ok(Asked { name, source, included: Included::new(), apex: Apex::File, served_within: SERVED_WITHIN })
    }

    pub(super) fn watched(request: v1::ImportZoneFileRequest) -> Result<Asked, Status> {
        let apex = apex(request.apex)?;
        let included = request.included.into_iter().map(|file| (file.name, file.text.into())).collect();
        let (name, source) = (zone_name(&request.name)?, Source::File(request.zone_file));
        Ok(Asked { name, source, included, apex, served_within: WATCHED_SERVED_WITHIN })
    }

    pub(super) fn transfer(request: v1::ImportZoneTransferRequest) -> Result<Asked, Status> {
        let primary = match settings::address(&request.primary) {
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
        let (name, source) = (zone_name(&request.name)?, Source::Transfer { primary, key });
        Ok(Asked {
            name,
            source,
            included: Included::new(),
            apex: apex(request.apex)?,
            served_within: WATCHED_SERVED_WITHIN,
        })
    }
}

fn apex(number: i32) -> Result<Apex, Status> {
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
    asked: Asked,
    author: &Author,
    progress: &Progress,
) -> Result<Imported, Status> {
    let Asked { name, source, included, apex, served_within } = asked;
    api.require_feature_level(api.editor.member_project()).await?;
    let bytes_max = expansion_limit(api, &source, &included).await?;
    let turn = api.import_turn().await?;
    let file = source.fetch(&name).await?;
    let standing = standing(api, &name).await?;
    let (file, notes) =
        parse(name.clone(), FileToRead { file, included, apex, standing, bytes_max }, Arc::clone(&turn))
            .await?;
    // It begins now, after its turn and after the file was read.
    let author = Author { at_unix_ms: clock::unix_ms(), ..author.clone() };
    let stored = import::import(&api.editor, &name, &file, &author, progress).await?;
    api.sweep.notify_one();
    api.wait_served_within(&name, stored.version, served_within).await;
    Ok(Imported { name, stored, records: file.records, notes })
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

/// What the zone has at its own name now, if it is there.
async fn standing(api: &Api, name: &ZoneName) -> Result<Option<ApexRecords>, EditError> {
    let Some(Stored { zone, .. }) = api.editor.find(name).await? else { return Ok(None) };
    let servers = api.editor.name_servers(name, &zone).await?;
    let sets =
        (text::rrset(&plan::soa_set(&zone)).ok(), servers.and_then(|servers| text::rrset(&servers).ok()));
    Ok(match sets {
        (Some(soa), Some(servers)) => Some(ApexRecords { soa, servers }),
        // A zone that cannot be read is replaced whole.
        _ => None,
    })
}

/// Reading a large file takes a while, and would hold up every other RPC on this thread.
async fn parse(
    name: ZoneName,
    wanted: FileToRead,
    turn: ImportTurn,
) -> Result<(ZoneFile, Vec<String>), Status> {
    let parsed: Result<Result<_, TextError>, _> = tokio::task::spawn_blocking(move || {
        // A cancelled call does not stop the parser.
        let _turn = turn;
        text::zone_file(&name, &wanted)
    })
    .await;
    let parsed =
        parsed.map_err(|error| Status::internal(format!("the zone file parser crashed: {error}")))?;
    parsed.map_err(|error| status::bad_text("zone_file", &error))
}

/// What callers hear while `work` goes on: how far it is, and at last what it came to.
pub(super) fn told(
    work: BoxFuture<'static, Result<v1::ImportZoneFileResponse, Status>>,
    progress: Arc<Progress>,
) -> BoxStream<'static, Result<v1::ImportZoneFileResponse, Status>> {
    let every = tokio::time::interval(TOLD_EVERY);
    // In its own task, so that a caller who stops reading cannot stall it while it holds shared locks.
    let mut task = JoinSet::new();
    task.spawn(work);
    futures::stream::unfold(Some((task, every)), move |state| {
        let progress = Arc::clone(&progress);
        async move {
            let (mut task, mut every) = state?;
            tokio::select! {
                done = task.join_next() => {
                    let crashed = |error| Err(Status::internal(format!("the import crashed: {error}")));
                    Some((done?.unwrap_or_else(crashed), None))
                }
                _ = every.tick() => {
                    let (stored, record_sets) = progress.now();
                    let message = v1::ImportZoneFileResponse { stored, record_sets, ..Default::default() };
                    Some((Ok(message), Some((task, every))))
                }
            }
        }
    })
    .boxed()
}
