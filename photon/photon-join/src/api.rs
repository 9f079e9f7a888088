//! The control API for projects, tokens and nodes: authorization and helpers shared by its handlers.

mod backups;
mod diagnosis;
mod load;
mod nodes;
mod notifications;
mod problems;
mod projects;
mod tokens;

use std::{
    path::PathBuf,
    process::{Command, Output},
    sync::Arc,
};

use photon_console::Console;
use photon_join_proto::{
    FILE_DESCRIPTOR_SET,
    cloud::{
        Outcome, backups_server::BackupsServer, nodes_server::NodesServer,
        notifications_server::NotificationsServer, problems_server::ProblemsServer,
        projects_server::ProjectsServer, tokens_server::TokensServer,
    },
};
use photon_projects::{EditError, Editor};
use photon_runtime::{Action, Authenticator, GrpcServer, Resource, authorize, errors::chain, principal};
use tokio::{runtime::Handle, sync::Semaphore, task::spawn_blocking};
use tonic::{Code, Request, Response, Status};

use crate::{CONTEXT_FILE, JoinConfig, control::Control, records::Records};

const COMMANDS_MAX: usize = 8;
/// Calls that may outlast the server's request timeout.
const LONG_CALLS: &[&str] = &[
    "/photon.cloud.v1.Nodes/Diagnose",
    "/photon.cloud.v1.Nodes/DrainNode",
    "/photon.cloud.v1.Nodes/PromoteNode",
    "/photon.cloud.v1.Nodes/RemoveNode",
    "/photon.cloud.v1.Nodes/SetMaintenance",
    "/photon.cloud.v1.Problems/ListProblems",
];

type Reply<T> = Result<Response<T>, Status>;

#[derive(Debug, Clone)]
pub(crate) struct Api {
    /// `None` if this node is not a voter.
    records: Option<Records>,
    /// `None` if this node is not a voter.
    control: Option<Control>,
    /// The credential directory, inside the data directory.
    pki: PathBuf,
    /// Accepts only the operator tokens in the tokens file.
    operators: Authenticator,
    commands: Arc<Semaphore>,
    config_dir: PathBuf,
    diagnosis: Arc<diagnosis::Cache>,
    /// The web console, or the reason why it is not running.
    console: Result<Console, String>,
}

impl Api {
    pub(crate) fn new(
        records: Option<Records>,
        control: Option<Control>,
        config: &JoinConfig,
        operators: Authenticator,
        console: Result<Console, String>,
    ) -> Self {
        Self {
            records,
            control,
            pki: config.credentials.clone(),
            config_dir: config.config_dir.clone(),
            operators,
            commands: Arc::new(Semaphore::new(COMMANDS_MAX)),
            diagnosis: Arc::default(),
            console,
        }
    }

    pub(crate) fn server(self, request_bytes_max: usize) -> GrpcServer {
        GrpcServer::new()
            .descriptors(FILE_DESCRIPTOR_SET)
            .streams(LONG_CALLS)
            .service(BackupsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(ProjectsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(ProblemsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(NotificationsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(TokensServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(NodesServer::new(self).max_decoding_message_size(request_bytes_max))
    }

    fn is_operator<T>(&self, request: &Request<T>) -> bool {
        bearer_token(request).is_some_and(|token| self.operators.identify(token).is_ok())
    }

    /// Authorizes a request and returns its message. Like FlareDB, accepts only operator tokens: a token
    /// stored in the cloud's records must not mint other tokens or obtain the CA key through a join.
    fn authorize_operator<T>(&self, request: Request<T>, action: Action) -> Result<T, Status> {
        authorize(principal(&request)?, action, &Resource::Cluster)?;
        match self.is_operator(&request) {
            true => self.records().map(|_| request.into_inner()),
            false => {
                Err(Status::permission_denied("this needs an operator's token, such as pki/admin.token"))
            }
        }
    }

    fn records(&self) -> Result<&Records, Status> {
        self.records.as_ref().ok_or_else(not_a_voter)
    }

    fn control(&self) -> Result<&Control, Status> {
        self.control.as_ref().ok_or_else(not_a_voter)
    }

    /// Runs `work` on a blocking thread, because the editor's futures are not `Send`.
    async fn edit<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(Editor) -> Result<T, EditError> + Send + 'static,
    ) -> Result<T, Status> {
        let editor = self.records()?.editor.clone();
        let result = spawn_blocking(move || Handle::current().block_on(work(editor))).await;
        result
            .map_err(|error| Status::internal(error.to_string()))?
            .map_err(|error| edit_error_status(&error))
    }

    /// Runs `photon` for a change that spans several services. Returns its stdout and stderr, or a status
    /// derived from its exit code.
    async fn run_photon_checked(&self, arguments: &[&str]) -> Result<[String; 2], Status> {
        let output = self.run_photon(arguments).await?;
        let stdout = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        let code = match output.status.code() {
            Some(0) => return Ok([stdout, stderr]),
            Some(3) => Code::NotFound,
            Some(4) => Code::FailedPrecondition,
            Some(5) => Code::Unavailable,
            Some(64) => Code::InvalidArgument,
            _ => Code::Unknown,
        };
        Err(Status::new(code, stderr.split_once("error: ").map_or(&*stderr, |(_, error)| error)))
    }

    async fn run_photon(&self, arguments: &[&str]) -> Result<Output, Status> {
        let permit = Arc::clone(&self.commands).try_acquire_owned();
        let permit = permit
            .map_err(|_full| Status::resource_exhausted(format!("{COMMANDS_MAX} such calls are running")))?;
        let mut command = Command::new(self.pki.with_file_name("bin/photon"));
        command.args(arguments).env_clear().env("PHOTON_CONFIG", self.pki.with_file_name(CONTEXT_FILE));
        let output = spawn_blocking(move || {
            let _permit = permit;
            command.output()
        })
        .await;
        Ok(output.map_err(|error| Status::internal(error.to_string()))??)
    }

    async fn run_subcommand(&self, subcommand: &[&str], subject: &str) -> Reply<Outcome> {
        let output = self.run_photon_checked(&[subcommand, &["--", subject]].concat()).await?;
        Ok(Response::new(Outcome { message: output.join("\n").trim().to_owned() }))
    }
}

fn not_a_voter() -> Status {
    Status::failed_precondition("this node is not a voter; ask one that is")
}

fn bearer_token<T>(request: &Request<T>) -> Option<&str> {
    let header = request.metadata().get("authorization")?.to_str().ok()?;
    let (_scheme, token) = header.split_once(' ')?;
    Some(token.trim())
}

fn edit_error_status(error: &EditError) -> Status {
    let code = match error {
        EditError::Invalid { .. } => Code::InvalidArgument,
        EditError::Taken { .. } => Code::AlreadyExists,
        EditError::Missing { .. } => Code::NotFound,
        EditError::Full { .. } => Code::ResourceExhausted,
        EditError::NoVoter { .. } => Code::FailedPrecondition,
        EditError::Store(_) => Code::Unavailable,
    };
    Status::new(code, chain(error).to_string())
}
