//! A PlasmaVMC client for the scenarios.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, stream};
use photon_runtime::{Token, client::BearerToken};
use plasmavmc_proto::v1::{
    DeleteInstanceRequest, GetInstanceRequest, GetSnapshotRequest, Image, ImageSpec, ImportImageRequest,
    Instance, OpenConsoleRequest, Operation, OperationState, ReadConsoleRequest, RunProgramRequest, Snapshot,
    SnapshotState, WatchOperationRequest, consoles_client::ConsolesClient, images_client::ImagesClient,
    import_image_request::Step, instances_client::InstancesClient, machines_client::MachinesClient,
    operations_client::OperationsClient, projects_client::ProjectsClient, snapshots_client::SnapshotsClient,
    templates_client::TemplatesClient, volumes_client::VolumesClient,
};
use tokio::time::timeout;
use tonic::{Code, Response, Status, service::interceptor::InterceptedService, transport::Channel};

use crate::{cloud::Cloud, wait::wait_for};

/// Allows for the minute that a guest gets to shut down before it is powered off.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The amount of image data in one upload message.
const CHUNK_BYTES: usize = 1 << 20;

/// A channel that adds a bearer token to each call.
type Client = InterceptedService<Channel, BearerToken>;

/// A client of one PlasmaVMC process.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    channel: Channel,
    token: BearerToken,
}

impl Api {
    /// Creates an operator's client for the process with the given index.
    pub(crate) fn new(cloud: &Cloud, process: usize) -> Result<Self> {
        let (channel, token) = cloud.host_api(process)?;
        Ok(Self { channel, token })
    }

    /// Creates a client that authenticates with `token`.
    pub(crate) fn with_token(cloud: &Cloud, token: Token) -> Result<Self> {
        let (channel, token) = cloud.host_api_with_token(token)?;
        Ok(Self { channel, token })
    }

    pub(crate) fn instances(&self) -> InstancesClient<Client> {
        InstancesClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    pub(crate) fn volumes(&self) -> VolumesClient<Client> {
        VolumesClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    pub(crate) fn snapshots(&self) -> SnapshotsClient<Client> {
        SnapshotsClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    pub(crate) fn images(&self) -> ImagesClient<Client> {
        ImagesClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    pub(crate) fn machines(&self) -> MachinesClient<Client> {
        MachinesClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    pub(crate) fn projects(&self) -> ProjectsClient<Client> {
        ProjectsClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    pub(crate) fn templates(&self) -> TemplatesClient<Client> {
        TemplatesClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    fn consoles(&self) -> ConsolesClient<Client> {
        ConsolesClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    /// Fetches an instance by name.
    pub(crate) async fn instance(&self, name: &str) -> Result<Instance> {
        let request = GetInstanceRequest { instance: name.to_owned(), ..GetInstanceRequest::default() };
        Ok(self.instances().get_instance(request).await?.into_inner())
    }

    /// Waits until the instance of a delete operation no longer exists.
    async fn wait_for_deletion(&self, response: Result<Response<Operation>, Status>) -> Result<()> {
        let Operation { instance_id, .. } = response?.into_inner();
        let is_gone = async || {
            let request =
                GetInstanceRequest { instance: instance_id.clone(), ..GetInstanceRequest::default() };
            let result = self.instances().get_instance(request).await;
            result.is_err_and(|status| status.code() == Code::NotFound).then_some(())
        };
        wait_for("an instance to be gone", OPERATION_TIMEOUT, is_gone).await
    }

    /// Deletes an instance, and waits until it is gone.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let request = DeleteInstanceRequest { instance: name.to_owned(), ..DeleteInstanceRequest::default() };
        self.wait_for_deletion(self.instances().delete_instance(request).await).await
    }

    /// Waits until an operation succeeds. The operation must not delete its instance.
    pub(crate) async fn wait_for_operation(
        &self,
        response: Result<Response<Operation>, Status>,
    ) -> Result<()> {
        let mut current = response?.into_inner();
        let watch = async {
            let mut updates =
                self.operations().watch_operation(WatchOperationRequest { id: current.id.clone() }).await?;
            while let Some(next) = updates.get_mut().message().await? {
                current = next;
            }
            anyhow::Ok(current)
        };
        let operation = timeout(OPERATION_TIMEOUT, watch).await.context("the operation timed out")??;
        let kind = &operation.kind;
        let state = operation.state();
        ensure!(state == OperationState::Done, "{kind} finished in state {state:?}: {}", operation.error);
        Ok(())
    }

    fn operations(&self) -> OperationsClient<Client> {
        OperationsClient::with_interceptor(self.channel.clone(), self.token.clone())
    }

    /// Waits until a new snapshot is ready.
    pub(crate) async fn wait_for_snapshot(
        &self,
        response: Result<Response<Snapshot>, Status>,
    ) -> Result<Snapshot> {
        let snapshot = response?.into_inner();
        let request = GetSnapshotRequest { project: snapshot.project_id, snapshot: snapshot.id };
        let poll = async || {
            let current = self.snapshots().get_snapshot(request.clone()).await.ok()?.into_inner();
            (current.state() != SnapshotState::Creating).then_some(current)
        };
        let snapshot = wait_for("a snapshot to be taken", OPERATION_TIMEOUT, poll).await?;
        ensure!(snapshot.state() == SnapshotState::Ready, "a snapshot has failed: {}", snapshot.error);
        Ok(snapshot)
    }

    pub(crate) async fn wait_for_snapshot_deletion(&self, snapshot: &Snapshot) -> Result<()> {
        let request =
            GetSnapshotRequest { project: snapshot.project_id.clone(), snapshot: snapshot.id.clone() };
        let is_gone = async || {
            let result = self.snapshots().get_snapshot(request.clone()).await;
            result.is_err_and(|status| status.code() == Code::NotFound).then_some(())
        };
        wait_for("a snapshot to be gone", OPERATION_TIMEOUT, is_gone).await
    }

    /// Imports an image from `files`: either a disk, or a kernel followed by its initrd. The outer error is
    /// for unreadable files.
    pub(crate) async fn import(
        &self,
        spec: ImageSpec,
        files: &[&Path],
    ) -> Result<Result<Response<Image>, Status>> {
        let mut steps = vec![Step::Spec(spec)];
        for (number, file) in files.iter().enumerate() {
            if number > 0 {
                steps.push(Step::BeginsInitrd(true));
            }
            let data = fs::read(file).with_context(|| format!("{} cannot be read", file.display()))?;
            steps.extend(data.chunks(CHUNK_BYTES).map(|chunk| Step::Data(chunk.to_vec())));
        }
        let steps = steps.into_iter().map(|step| ImportImageRequest { step: Some(step) });
        Ok(self.images().import_image(tokio_stream::iter(steps)).await)
    }

    /// Runs a program through the guest agent and returns its stdout. Fails on a non-zero exit code.
    pub(crate) async fn run(&self, instance: &str, args: &[&str]) -> Result<String> {
        let request = RunProgramRequest {
            instance: instance.to_owned(),
            words: args.iter().map(|&arg| arg.to_owned()).collect(),
            ..RunProgramRequest::default()
        };
        let response = self.consoles().run_program(request).await?.into_inner();
        let stderr = String::from_utf8_lossy(&response.error_output);
        ensure!(response.exit_code == 0, "{args:?} exited with {}: {stderr}", response.exit_code);
        Ok(String::from_utf8_lossy(&response.output).into_owned())
    }

    /// Returns the last `last_bytes` bytes of an instance's console output, or all of it for 0.
    pub(crate) async fn console(&self, instance: &str, last_bytes: u64) -> Result<String> {
        let request =
            ReadConsoleRequest { instance: instance.to_owned(), last_bytes, ..ReadConsoleRequest::default() };
        let mut stream = self.consoles().read_console(request).await?.into_inner();
        let mut output = Vec::new();
        while let Some(chunk) = stream.message().await? {
            output.extend(chunk.data);
        }
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    /// Streams an instance's console until `text` appears.
    pub(crate) async fn follow_console_until(
        &self,
        instance: &str,
        text: &str,
        time_limit: Duration,
    ) -> Result<()> {
        let request = ReadConsoleRequest {
            instance: instance.to_owned(),
            follows: true,
            ..ReadConsoleRequest::default()
        };
        let listen = async {
            let mut stream = self.consoles().read_console(request).await?.into_inner();
            let mut output = Vec::new();
            while let Some(chunk) = stream.message().await? {
                output.extend(chunk.data);
                if String::from_utf8_lossy(&output).contains(text) {
                    return Ok(());
                }
            }
            bail!("{instance} did not print {text:?}: {}", String::from_utf8_lossy(&output))
        };
        timeout(time_limit, listen)
            .await
            .with_context(|| format!("timed out waiting for {instance} to print {text:?}"))?
    }

    /// Sends a line to an instance's console and waits for the guest's reply.
    pub(crate) async fn ping_console(&self, instance: &str, time_limit: Duration) -> Result<()> {
        let line = OpenConsoleRequest {
            instance: instance.to_owned(),
            data: b"hello\n".to_vec(),
            ..OpenConsoleRequest::default()
        };
        // The session lasts as long as its input. If it outlived this call, its unread output would make the
        // HTTP/2 client close the connection.
        let (_session, input) = futures::channel::mpsc::channel(0);
        let input = stream::iter([line]).chain(input);
        let listen = async {
            let mut responses = self.consoles().open_console(input).await?.into_inner();
            let mut output = Vec::new();
            while let Some(chunk) = responses.message().await? {
                output.extend(chunk.data);
                if String::from_utf8_lossy(&output).contains("heard hello") {
                    return Ok(());
                }
            }
            bail!("the console of {instance} was closed: {}", String::from_utf8_lossy(&output))
        };
        timeout(time_limit, listen).await.with_context(|| format!("{instance} does not respond"))?
    }

    /// Waits until `text` appears on an instance's console, and returns the word that follows it.
    pub(crate) async fn wait_for_console_text(
        &self,
        instance: &str,
        text: &str,
        time_limit: Duration,
    ) -> Result<String> {
        let mut output = String::new();
        let poll = async || {
            output = self.console(instance, 0).await.unwrap_or_default();
            let (_, rest) = output.rsplit_once(text)?;
            // The line may still be incomplete.
            rest.contains('\n').then(|| rest.split_whitespace().next().unwrap_or_default().to_owned())
        };
        let result = wait_for(&format!("{instance} to print {text:?}"), time_limit, poll).await;
        result.with_context(|| format!("console output: {output}"))
    }
}

/// Checks that a call failed with the code `expected`, and returns the error message.
pub(crate) fn expect_status<T>(
    description: &str,
    result: Result<Response<T>, Status>,
    expected: Code,
) -> Result<String> {
    let Err(status) = result else { bail!("{description} was accepted") };
    ensure!(status.code() == expected, "{description} should fail with {expected:?}, but got {status:?}");
    Ok(status.message().to_owned())
}
