//! The service that keeps a machine in the cloud, and on a voter lets others in.

use std::{ops::RangeInclusive, sync::Arc};

use metadata_store::LazyStore;
use photon_console::Console;
use photon_join_proto::{FILE_DESCRIPTOR_SET, v1::joining_server::JoiningServer};
use photon_projects::{Editor, Projects, credentials};
use photon_runtime::{
    ConfigError, Context, GrpcServer, HasCommon as _, OpenPort, Service, StartError, Started,
};

use crate::{
    admission::Admission, api::Api, backends::MigrationWatcher, config::Config, credentials::CredentialStore,
    records::Records, voter, worker::Worker,
};

/// Largest question.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// A third of the shortest is enough to renew a certificate and have all processes take it.
const LIFETIMES_S: RangeInclusive<u64> = 15..=365 * 24 * 3_600;
/// What a machine is told that no record knows.
pub(crate) const REMOVED: &str =
    "this node was removed from the cloud; to have it back, join it again with a new token";

/// Keeps a machine's certificates and roster, and lets machines in.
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

    /// All other processes of the machine may be waiting for this, and this one needs a certificate as well.
    async fn prepare(Config { join, .. }: &Config) -> Result<(), StartError> {
        let papers = CredentialStore::new(&join.credentials);
        match papers.authority_key().exists() {
            true if join.name.is_empty() => {}
            true => voter::renew(&papers, join.lifetime())?,
            false => Worker::new(papers)?.until_certified().await?,
        }
        Ok(())
    }

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        let papers = CredentialStore::new(&config.join.credentials);
        let projects = Arc::new(Projects::follow(&config.metadata, &context));
        let console = start_console(&config, Arc::clone(&projects), &context).await;
        let registry = config.metadata.registry.clone();
        let watcher = MigrationWatcher::new(config.join.clone(), registry, credentials(&context));
        until_shutdown(&context, "migrations", watcher.run());
        let serve = |records| {
            let api = Api::new(records, &config.join, context.authenticator.clone(), console);
            Started::new(api.server(REQUEST_BYTES_MAX)).tokens(projects)
        };
        if !papers.authority_key().exists() {
            let asking = Worker::new(papers)?.keep(context.health.condition("roster"));
            until_shutdown(&context, "roster", asking);
            return Ok(serve(None));
        }
        let store = LazyStore::default();
        let records = Records::new(Editor::new(Arc::new(store.clone())));
        let (started, join) = (serve(Some(records.clone())), config.join.clone());
        voter::start(config, store, records.clone(), &context)?;
        if join.name.is_empty() {
            return Ok(started);
        }
        let port = OpenPort::introduce("join.listen", join.listen, &context).await?;
        let door = Admission { records, papers, lifetime: join.lifetime(), config_dir: join.config_dir };
        let service = JoiningServer::new(door).max_decoding_message_size(REQUEST_BYTES_MAX);
        let open = GrpcServer::new().descriptors(FILE_DESCRIPTOR_SET).internal(service);
        Ok(started.open(port, open))
    }
}

/// A failure is reported but not fatal: the node depends on this process for its certificates.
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

/// Runs what never ends by itself, for as long as the process does.
pub(crate) fn until_shutdown(
    context: &Context,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let shutdown = context.tasks.shutdown();
    context.tasks.spawn_critical(name, async move {
        shutdown.run_until_cancelled(task).await;
    });
}
