//! The control API for projects, users, tokens, domains and nodes: authorization and helpers of its handlers.

mod backups;
mod credentials;
mod diagnosis;
mod domains;
mod identities;
mod load;
mod logins;
mod members;
mod node_checks;
mod node_operations;
mod nodes;
mod notifications;
mod operations;
mod problems;
mod projects;
mod roles;
mod second_factors;
mod secrets;
mod sessions;
mod silences;
mod single_sign_on;
mod tokens;
mod users;

use std::{path::PathBuf, sync::Arc};

use photon_console::Console;
use photon_join_proto::{
    FILE_DESCRIPTOR_SET,
    cloud::{
        backup_target_requests_server::BackupTargetRequestsServer,
        backup_targets_server::BackupTargetsServer, backup_upkeep_server::BackupUpkeepServer,
        backups_server::BackupsServer, credentials_server::CredentialsServer, domains_server::DomainsServer,
        identities_server::IdentitiesServer, join_tokens_server::JoinTokensServer,
        members_server::MembersServer, node_checks_server::NodeChecksServer,
        node_operations_server::NodeOperationsServer, nodes_server::NodesServer,
        notifications_server::NotificationsServer, port_probes_server::PortProbesServer,
        problems_server::ProblemsServer, project_deletions_server::ProjectDeletionsServer,
        project_problems_server::ProjectProblemsServer, projects_server::ProjectsServer,
        second_factors_server::SecondFactorsServer, secrets_server::SecretsServer,
        silences_server::SilencesServer, single_sign_on_server::SingleSignOnServer,
        token_lifetimes_server::TokenLifetimesServer, tokens_server::TokensServer,
        user_sessions_server::UserSessionsServer, users_server::UsersServer,
    },
};
use photon_projects::{EditError, Editor, Projects};
use photon_runtime::{
    Action, Authenticator, Context, GrpcServer, Resource,
    advice::{ErrorDetail, invalid_field},
    audit::AuditLog,
    authorize,
    errors::chain,
    principal,
    token::{bearer_token, credential_sha256},
};
use tokio::{runtime::Handle, sync::Semaphore, task::spawn_blocking};
use tonic::{Code, Request, Response, Status};

use self::logins::LoginApi;
use crate::{
    JoinConfig,
    control::{Control, identity::Identity},
    records::Records,
};

/// Calls that may outlast the server's request timeout.
const LONG_CALLS: &[&str] = &[
    "/photon.cloud.v1.BackupTargets/AddBackupTarget",
    "/photon.cloud.v1.Credentials/HandOverCredentials",
    "/photon.cloud.v1.Credentials/ListCredentials",
    "/photon.cloud.v1.NodeChecks/CheckNodes",
    "/photon.cloud.v1.NodeChecks/GetTolerance",
    "/photon.cloud.v1.NodeOperations/DrainNode",
    "/photon.cloud.v1.NodeOperations/PromoteNode",
    "/photon.cloud.v1.NodeOperations/RemoveNode",
    "/photon.cloud.v1.NodeOperations/SetMaintenance",
    "/photon.cloud.v1.Nodes/Diagnose",
    "/photon.cloud.v1.Nodes/DrainNode",
    "/photon.cloud.v1.Nodes/PromoteNode",
    "/photon.cloud.v1.Nodes/RemoveNode",
    "/photon.cloud.v1.Nodes/SetMaintenance",
    "/photon.cloud.v1.Problems/ListProblems",
    "/photon.cloud.v1.ProjectDeletions/CheckProjectDeletion",
    "/photon.cloud.v1.ProjectProblems/ListProjectProblems",
    "/photon.cloud.v1.Projects/DeleteProject",
    "/photon.cloud.v1.Secrets/ListExposedSecrets",
    "/photon.cloud.v1.Secrets/ReplaceSecret",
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
    /// Resolves the sessions of users.
    projects: Projects,
    audit_log: AuditLog,
    /// Has a permit for each operation that may still start.
    operations: Arc<Semaphore>,
    config_dir: PathBuf,
    diagnosis: Arc<diagnosis::Cache>,
    tolerance: Arc<node_checks::ToleranceCache>,
    /// The web console, or the reason why it is not running.
    console: Result<Console, String>,
}

impl Api {
    pub(crate) fn new(
        records: Option<Records>,
        control: Option<Control>,
        config: &JoinConfig,
        projects: Projects,
        console: Result<Console, String>,
        context: &Context,
    ) -> Self {
        Self {
            records,
            control,
            pki: config.credentials.clone(),
            config_dir: config.config_dir.clone(),
            operators: context.authenticator.clone(),
            projects,
            audit_log: context.audit.clone(),
            operations: Arc::new(Semaphore::new(operations::RUNNING_MAX)),
            diagnosis: Arc::default(),
            tolerance: Arc::default(),
            console,
        }
    }

    pub(crate) fn server(self, request_bytes_max: usize) -> GrpcServer {
        GrpcServer::new()
            .descriptors(FILE_DESCRIPTOR_SET)
            .streams(LONG_CALLS)
            .service(BackupsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(BackupUpkeepServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(ProjectsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(ProblemsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(NotificationsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(TokensServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(TokenLifetimesServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(UsersServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(UserSessionsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(SingleSignOnServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(DomainsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(JoinTokensServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(NodeOperationsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(ProjectDeletionsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(SecretsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(BackupTargetsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .internal(
                BackupTargetRequestsServer::new(self.clone()).max_decoding_message_size(request_bytes_max),
            )
            .service(CredentialsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(IdentitiesServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(MembersServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(SecondFactorsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(SilencesServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(NodeChecksServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(ProjectProblemsServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .internal(PortProbesServer::new(self.clone()).max_decoding_message_size(request_bytes_max))
            .service(self.logins())
            .service(NodesServer::new(self).max_decoding_message_size(request_bytes_max))
    }

    /// The service that starts sessions. It needs no principal, so the join port serves it too.
    pub(crate) fn logins(&self) -> photon_join_proto::login::logins_server::LoginsServer<LoginApi> {
        LoginApi::service(self.identity().ok().cloned(), self.audit_log.clone())
    }

    fn has_file_token<T>(&self, request: &Request<T>) -> bool {
        bearer_token(request).is_some_and(|token| self.operators.identify(token).is_ok())
    }

    fn is_operator<T>(&self, request: &Request<T>) -> bool {
        let session = || self.projects.session(&credential_sha256(request)?);
        self.has_file_token(request) || session().is_some_and(|(_, roles)| roles.is_operator)
    }

    /// Authorizes a request and returns its message. Accepts the tokens file and operator users. A token
    /// stored in the cloud's records must not mint other tokens or obtain the CA key through a join.
    fn authorize_operator<T>(&self, request: Request<T>, action: Action) -> Result<T, Status> {
        authorize(principal(&request)?, action, &Resource::Cluster)?;
        match self.is_operator(&request) {
            true => self.records().map(|_| request.into_inner()),
            false => Err(Status::permission_denied(
                "this needs an operator's token, such as pki/admin.token, or a user who is an operator",
            )),
        }
    }

    fn records(&self) -> Result<&Records, Status> {
        self.records.as_ref().ok_or_else(not_a_voter)
    }

    fn editor(&self) -> Result<&Editor, Status> {
        Ok(&self.records()?.editor)
    }

    fn identity(&self) -> Result<&Identity, Status> {
        Ok(&self.control()?.identity)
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
}

fn not_a_voter() -> Status {
    Status::failed_precondition("this node is not a voter; ask one that is")
}

fn require_field(field: &str, value: &str) -> Result<(), Status> {
    if value.is_empty() {
        return Err(invalid_field(field, "this field is required"));
    }
    Ok(())
}

pub(crate) fn edit_error_status(error: &EditError) -> Status {
    let code = match error {
        EditError::Invalid { .. } => Code::InvalidArgument,
        EditError::Taken { .. } => Code::AlreadyExists,
        EditError::Missing { .. } => Code::NotFound,
        EditError::Full { .. } => Code::ResourceExhausted,
        EditError::NoVoter { .. } => Code::FailedPrecondition,
        EditError::Store(_) => Code::Unavailable,
    };
    let detail = match error {
        EditError::Invalid { field, .. } => ErrorDetail::for_field(field),
        EditError::Missing { what, .. } => ErrorDetail::for_missing(what),
        _ => ErrorDetail::default(),
    };
    detail.status(code, chain(error).to_string())
}
