//! Startup of the `photon-join` service on voters and workers.

use std::{ops::RangeInclusive, path::Path, sync::Arc};

use metadata_store::{LazyStore, StoreGuard};
use photon_cluster::addresses::{self, ClaimService};
use photon_console::Console;
use photon_join_proto::{FILE_DESCRIPTOR_SET, v1::joining_server::JoiningServer};
use photon_projects::{Editor, NAMESPACE, Projects, credentials, supervise_guard};
use photon_runtime::{
    ConfigError, Context, GrpcServer, HasCommon as _, OpenPort, Service, StartError, Started,
};

use crate::{
    admission::Admission,
    api::Api,
    audit::Audit,
    config::Config,
    control::{
        Control,
        problems::{boot, crashes, executable},
    },
    credentials::CredentialStore,
    migrations::MigrationWatcher,
    records::Records,
    removals::Publisher,
    secrets::{Exchange, Secrets},
    voter,
    worker::Worker,
};

const REQUEST_BYTES_MAX: usize = 64 << 10;
/// Allowed certificate lifetimes. A third of the minimum is enough to renew a certificate and for all
/// processes to reload it.
const LIFETIMES_S: RangeInclusive<u64> = 15..=365 * 24 * 3_600;
/// Error message for a node that has no record. Workers match on part of this text.
pub(crate) const NODE_REMOVED: &str =
    "this node was removed from the cloud; to restore it, join it again with a new token";

/// The service that maintains a node's certificates and roster and, on a voter, admits new nodes.
#[derive(Debug)]
pub struct PhotonJoin;

impl Service for PhotonJoin {
    const NAME: &'static str = "photon-join";
    type Config = Config;

    fn validate(Config { join, console, .. }: &Config) -> Result<(), ConfigError> {
        console.validate()?;
        if join.listen.ip().is_unspecified() {
            let accepted = "the address by which other nodes reach this one";
            return Err(ConfigError::invalid("join.listen", join.listen.to_string(), accepted));
        }
        if !LIFETIMES_S.contains(&join.certificate_lifetime_s) {
            let accepted = format!("{} to {}", LIFETIMES_S.start(), LIFETIMES_S.end());
            let found = join.certificate_lifetime_s.to_string();
            return Err(ConfigError::invalid("join.certificate_lifetime_s", found, accepted));
        }
        Ok(())
    }

    /// Renews certificates before startup. The node's other processes may be waiting for theirs, and this
    /// process needs one too.
    async fn prepare(Config { join, .. }: &Config) -> Result<(), StartError> {
        let credential_store = CredentialStore::new(&join.credentials);
        // A worker would otherwise wait for certificates with the address of a cancelled move.
        credential_store.confirm_address(join.listen.ip())?;
        // The secrets may have been replaced while this node was off. A failure is reported after the start.
        let mut exchange = Exchange::new(join)?;
        exchange.catch_up().await.ok();
        match credential_store.authority_key().exists() {
            true if join.name.is_empty() => {}
            true => voter::renew(&credential_store, join.lifetime())?,
            false => tokio::select! {
                result = Worker::new(credential_store)?.wait_for_valid_certificates() => result?,
                () = exchange.follow() => {}
            },
        }
        Ok(())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        let credential_store = CredentialStore::new(&config.join.credentials);
        let admin_token = config.join.credentials.join("admin.token");
        if admin_token.exists() {
            photon_runtime::follow_token_file(&admin_token)
                .map_err(|error| ConfigError::unreadable("join.credentials", &admin_token, error))?;
        }
        let guard = StoreGuard::new(config.metadata.clone(), NAMESPACE, &config.join.state_dir());
        supervise_guard(&guard, &context);
        let projects = Arc::new(Projects::follow(&config.metadata, &context));
        let audit = Audit::start(&config.join, Arc::clone(&projects), &context);
        let console = start_console(&config, Arc::clone(&projects), &context).await;
        let registry = config.metadata.registry.clone();
        let watcher = MigrationWatcher::new(config.join.clone(), registry, credentials(&context));
        spawn_until_shutdown(&context, "migrations", watcher.run());
        let histories = config.join.credentials.with_file_name("ends");
        spawn_until_shutdown(&context, "crashes", crashes::report(histories, context.health.notice("crash")));
        spawn_until_shutdown(&context, "executable", executable::report(context.health.notice("version")));
        let data_dir = config.join.credentials.parent().map(Path::to_owned).unwrap_or_default();
        spawn_until_shutdown(&context, "boot", boot::rehearse(data_dir, context.health.clone()));
        let watched_projects = Projects::clone(&projects);
        let serve = |records, control| {
            let api = Api::new(records, control, &config.join, Projects::clone(&projects), console, &context);
            let server = audit.add_services(api.clone().server(REQUEST_BYTES_MAX));
            (Started::new(server).tokens(projects), api)
        };
        let removals = Publisher::service(credential_store.clone());
        let exchange = Exchange::new(&config.join)?;
        let join_server = GrpcServer::new()
            .descriptors(FILE_DESCRIPTOR_SET)
            .internal(removals)
            .internal(ClaimService::new(credential_store.clone()).server())
            .internal(exchange.local.service());
        if !config.join.name.is_empty() {
            let notice = context.health.condition("addresses");
            let claims = addresses::follow(credential_store.clone(), config.join.listen.ip(), notice);
            spawn_until_shutdown(&context, "addresses", Box::pin(claims));
        }
        if !credential_store.authority_key().exists() {
            let refresh_loop =
                Worker::new(credential_store)?.refresh_periodically(context.health.condition("roster"));
            spawn_until_shutdown(&context, "roster", refresh_loop);
            spawn_until_shutdown(&context, "secrets", exchange.follow());
            let port =
                OpenPort::bind_with_ca_certificate("join.listen", config.join.listen, &context).await?;
            let (started, _api) = serve(None, None);
            return Ok(started.open(port, join_server));
        }
        let store = LazyStore::declared(&photon_projects::layout::LAYOUT);
        let records = Records::new(Editor::new(Arc::new(store.clone())), watched_projects);
        let secrets = Secrets::new(exchange, &config.join, &context);
        let control = Control::start(records.editor.clone(), Arc::clone(&secrets), &config, &context)?;
        let (started, api) = serve(Some(records.clone()), Some(control));
        let logins = api.logins();
        spawn_until_shutdown(&context, "secrets", secrets.run(api, context.health.notice("secrets")));
        let join = config.join.clone();
        voter::start(config.join, guard, store, records.clone(), &context)?;
        if join.name.is_empty() {
            return Ok(started);
        }
        let port = OpenPort::bind_with_ca_certificate("join.listen", join.listen, &context).await?;
        let admission =
            Admission { records, credential_store, lifetime: join.lifetime(), config_dir: join.config_dir };
        let service = JoiningServer::new(admission).max_decoding_message_size(REQUEST_BYTES_MAX);
        Ok(started.open(port, join_server.internal(service).service(logins)))
    }
}

/// Starts the web console. A failure is reported but not fatal, because the node depends on this process for
/// its certificates.
async fn start_console(
    config: &Config,
    projects: Arc<Projects>,
    context: &Context,
) -> Result<Console, String> {
    let authenticator = context.authenticator.clone().with(Some(projects));
    match Console::start(&config.console, config.common(), authenticator, context).await {
        Ok(console) => console.ok_or_else(|| "[console] has no address".to_owned()),
        Err(error) => {
            tracing::error!(%error, "the web console did not start");
            context.health.condition("console").ok_with(error.to_string());
            Err(error.to_string())
        }
    }
}

/// Spawns a critical background task that runs until the process shuts down.
pub(crate) fn spawn_until_shutdown(
    context: &Context,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let shutdown = context.tasks.shutdown();
    context.tasks.spawn_critical(name, async move {
        shutdown.run_until_cancelled(task).await;
    });
}
