//! `/interruptions`: what some JSON calls would interrupt, in the CLI's words.

use std::sync::OnceLock;

use axum::body::Body;
use futures::FutureExt as _;
use photon_records::declarations::{
    Checker,
    interruptions::{self, Service, Step},
    v1::{Call, Outage, declarations_client::DeclarationsClient},
};
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use crate::{
    AppState,
    error::{Result, invalid, json_response, read_body},
    session::Session,
};

/// A certificate is the largest part of a call.
const REQUEST_BYTES_MAX: usize = 4 << 20;
const CALLS_MAX: usize = 32;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Question {
    /// The project that the list need not name.
    project: String,
    /// Pairs of a path and a request.
    calls: Vec<(String, Value)>,
    /// Pairs of a kind, such as `bucket`, and a name.
    deletions: Vec<(String, String)>,
}

pub(crate) async fn list(app: AppState, session: Session, body: Body) -> Result {
    let body = read_body(body, REQUEST_BYTES_MAX).await?;
    let Question { project, calls, deletions } = serde_json::from_slice(&body).map_err(invalid)?;
    if calls.len() + deletions.len() > CALLS_MAX {
        return Err(invalid(format!("expected at most {CALLS_MAX} calls")));
    }
    // The real call reports a malformed request.
    let calls: Vec<_> = calls.into_iter().filter_map(|(path, request)| encode(&path, request)).collect();
    let mut step = Step::from(calls);
    step.outages = deletions.iter().map(|(kind, name)| Outage::deletion(kind, name)).collect();
    let found = interruptions::find(&|service| connect(&app, &session, service).boxed(), vec![step]).await;
    Ok(json_response(&json!(interruptions::describe(&found, &project))))
}

fn encode(path: &str, request: Value) -> Option<Call> {
    static POOLS: [OnceLock<DescriptorPool>; 4] = [const { OnceLock::new() }; 4];
    let (pool, descriptors) = match Service::of_path(path)? {
        Service::PlasmaVmc => (&POOLS[0], plasmavmc_proto::FILE_DESCRIPTOR_SET),
        Service::PrismNet => (&POOLS[1], prismnet_proto::FILE_DESCRIPTOR_SET),
        Service::FlashDns => (&POOLS[3], flashdns_proto::FILE_DESCRIPTOR_SET),
        _ => (&POOLS[2], fiberlb_proto::FILE_DESCRIPTOR_SET),
    };
    let pool = pool.get_or_init(|| DescriptorPool::decode(descriptors).unwrap_or_default());
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    let method = pool.get_service_by_name(service)?.methods().find(|method| method.name() == name)?;
    Some(Call::new(path, &DynamicMessage::deserialize(method.input(), request).ok()?))
}

async fn connect(
    app: &AppState,
    session: &Session,
    service: Service,
) -> std::result::Result<Option<Checker>, Status> {
    let channel = app.upstream.channel(&session.caller, service.key()).await;
    let channel = channel.map_err(|_error| Status::unavailable("no process answers"))?;
    Checker::open(DeclarationsClient::new(channel)).await.map(Some)
}
