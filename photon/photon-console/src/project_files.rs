//! `/project-files`: which project file manages which resource. The services have no JSON form of this.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use http::Uri;
use photon_records::declarations::v1::{Resource, declarations_client::DeclarationsClient};
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use crate::{
    AppState,
    error::{Result, json_response, parse_query},
    session::Session,
};

const SERVICES: [&str; 5] = ["fiberlb", "flashdns", "lightningstor", "plasmavmc", "prismnet"];
const SERVICE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Target {
    project: String,
}

/// Returns the files by resource ID. A service that fails is left out, as its own pages report that.
pub(crate) async fn list(app: AppState, session: Session, uri: Uri) -> Result {
    let Target { project } = parse_query(&uri)?;
    let listings =
        SERVICES.map(|service| timeout(SERVICE_TIMEOUT, resources(&app, &session, service, &project)));
    let resources = join_all(listings).await.into_iter().flatten().flatten().flatten();
    let mut files: BTreeMap<_, _> =
        resources.filter_map(|resource| Some((resource.id, resource.declaration?.file))).collect();
    files.retain(|_, file| !file.is_empty());
    Ok(json_response(&json!(files)))
}

async fn resources(app: &AppState, session: &Session, service: &str, project: &str) -> Option<Vec<Resource>> {
    let channel = app.upstream.channel(&session.caller, service).await.ok()?;
    DeclarationsClient::new(channel).resources(project).await.ok()
}
