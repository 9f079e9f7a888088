//! Turns an HTTP upload into PlasmaVMC's client-streaming `ImportImage`.

use axum::body::Body;
use futures::StreamExt as _;
use http::Uri;
use plasmavmc_proto::v1::{
    ImageSpec, ImportImageRequest, images_client::ImagesClient, import_image_request::Step,
};
use serde::Deserialize;
use serde_json::json;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    AppState,
    error::{READ_TIMEOUT, Result, invalid, json_response, parse_query},
    session::Session,
};

const CHUNK_BYTES_MAX: usize = 1 << 20;
const QUEUED_CHUNKS_MAX: usize = 4;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Upload {
    project: String,
    name: String,
    sha256: String,
    is_public: bool,
}

pub(crate) async fn upload(app: AppState, session: Session, uri: Uri, body: Body) -> Result {
    let Upload { project, name, sha256, is_public } = parse_query(&uri)?;
    let spec = ImageSpec { project, name, sha256, is_public, ..ImageSpec::default() };
    let mut client = ImagesClient::new(app.upstream.channel(&session.caller, "plasmavmc").await?);
    let (steps, step_receiver) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let (sender, outcome) = oneshot::channel();
    let shutdown = app.tasks.shutdown();
    let feed = async move {
        let is_complete = tokio::select! {
            sent = send_body(spec, body, &steps) => sent.is_ok(),
            _ = session.wait_for_end() => false,
            () = shutdown.cancelled() => false,
        };
        // Closing the stream normally would commit a truncated raw image. An empty step fails the import
        // instead.
        if !is_complete {
            send(&steps, None).await;
        }
    };
    // Run the import in a task, because this handler is dropped when the browser disconnects.
    app.tasks.spawn("console image upload", async move {
        let (result, ()) = tokio::join!(client.import_image(ReceiverStream::new(step_receiver)), feed);
        drop(sender.send(result));
    });
    let image = outcome.await.map_err(|_closed| Status::unavailable("the console is shutting down"))??;
    Ok(json_response(&json!({ "id": image.into_inner().id })))
}

async fn send_body(spec: ImageSpec, body: Body, steps: &mpsc::Sender<ImportImageRequest>) -> Result<()> {
    send(steps, Some(Step::Spec(spec))).await;
    let mut body = body.into_data_stream();
    while let Some(data) = timeout(READ_TIMEOUT, body.next()).await.map_err(invalid)? {
        let data = data.map_err(invalid)?;
        for chunk in data.chunks(CHUNK_BYTES_MAX) {
            send(steps, Some(Step::Data(chunk.to_vec()))).await;
        }
    }
    Ok(())
}

/// Sends a step, or discards it if the import has failed. The body must still be drained, because a browser
/// reads the response only after it has sent everything.
async fn send(steps: &mpsc::Sender<ImportImageRequest>, step: Option<Step>) {
    steps.send(ImportImageRequest { step }).await.ok();
}
