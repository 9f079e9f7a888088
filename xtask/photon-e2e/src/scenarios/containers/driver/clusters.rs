//! Three simulated nodes on this host, each with a FlareDB and a ChainFire container.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    os::unix::fs::chown,
    path::Path,
    process::Command,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, future::try_join_all};
use metadata_store::{Backend, Credentials, MetadataConfig, MetadataStore, Namespace};
use photon_runtime::client::{ClientTls, CredentialFiles};
use photon_up::layout::{Database, Layout, Member, Process};
use testcontainers::{
    ContainerAsync, ContainerRequest, GenericImage, ImageExt as _,
    bollard::{
        Docker, body_full,
        query_parameters::{ImportImageOptions, ListContainersOptions},
    },
    core::{AccessMode, Mount, WaitFor, wait::ExitWaitStrategy},
    runners::AsyncRunner as _,
};
use xtask::image::{self, Image, Program};

use crate::{
    cloud::{binary, is_ready},
    ports,
    process::output,
    wait::{Timeout, wait_for},
};

pub(super) const NODE_IDS: [u64; 3] = [1, 2, 3];
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a process may take to drain before it is killed.
const DRAIN_TIMEOUT_S: i32 = 20;
const LOG_TAIL_BYTES: usize = 2_000;

type Container = ContainerAsync<GenericImage>;

/// The FlareDB and ChainFire clusters. Their containers are removed on drop.
#[derive(Debug)]
pub(super) struct Clusters {
    docker: Docker,
    pub(super) layout: Layout,
    /// The running containers, by process name.
    running: BTreeMap<String, Container>,
}

impl Clusters {
    /// Generates the certificates, keys and configuration files that the containers mount. Requires root.
    pub(super) fn prepare(layout: Layout) -> Result<Self> {
        for arguments in layout.credential_commands() {
            output(Command::new(binary("photon")?).args(arguments))?;
        }
        layout.write_configs()?;
        let key = output(Command::new(binary("chainfire")?).args(["gossip", "keys", "generate"]))?;
        for node in &layout.members {
            fs::write(layout.gossip_keys(node.id), &key)?;
        }
        for file in fs::read_dir(layout.pki())? {
            chown(file?.path(), Some(image::USER), Some(image::USER))?;
        }
        chown(layout.pki(), Some(image::USER), Some(image::USER))?;
        Ok(Self { docker: Docker::connect_with_defaults()?, layout, running: BTreeMap::new() })
    }

    /// Builds images tagged `version` and loads them into the daemon, without using a registry.
    pub(super) async fn load_images(&self, programs: &[Program], version: &str) -> Result<Vec<Image>> {
        let archive = self.layout.folder.join("images.tar");
        let binaries = binary("photon")?;
        let binaries = binaries.parent().context("the binary has no parent directory")?;
        let images = image::write(binaries, programs, version, &archive)?;
        let body = body_full(fs::read(&archive)?.into());
        let mut progress = self.docker.import_image(ImportImageOptions::default(), body, None);
        while let Some(step) = progress.next().await {
            step?;
        }
        fs::remove_file(archive)?;
        Ok(images)
    }

    /// Starts new containers on the given nodes, reusing existing volumes, and waits until they are ready.
    pub(super) async fn start(&mut self, nodes: &[u64], images: &[Image]) -> Result<()> {
        self.start_processes(nodes.iter().flat_map(|node| self.processes_on(*node)).collect(), images).await
    }

    /// Starts a container for each process and waits until all are ready.
    pub(super) async fn start_processes(&mut self, processes: Vec<Process>, images: &[Image]) -> Result<()> {
        let requests = processes.iter().map(|process| self.server_container(process, images));
        let requests = requests.collect::<Result<Vec<_>>>()?;
        let containers = try_join_all(requests.into_iter().map(ContainerRequest::start)).await?;
        self.running.extend(processes.iter().map(|process| process.name.clone()).zip(containers));
        for process in &processes {
            self.check_image(process, images).await?;
            let timeout = Timeout::new("the container to be ready", READY_TIMEOUT);
            while !is_ready(process.admin_port).await {
                if let Err(error) = timeout.tick().await {
                    return Err(error.context(self.log_tail(&process.name).await));
                }
            }
        }
        Ok(())
    }

    /// Runs a command in a container of the `photon` image, with `contexts` as its context file.
    pub(super) async fn photon(&self, images: &[Image], contexts: &Path, line: &str) -> Result<()> {
        let request = self
            .restricted_container("photon", images)?
            .with_mount(read_only(contexts, "/contexts.toml"))
            .with_env_var("PHOTON_CONFIG", "/contexts.toml")
            .with_cmd(line.split(' '))
            .with_ready_conditions(vec![WaitFor::exit(ExitWaitStrategy::new())]);
        let container = Box::pin(request.start()).await?;
        let code = container.exit_code().await?;
        ensure!(code == Some(0), "photon {line} exited with {code:?}: {}", stderr_tail(&container).await);
        Ok(container.rm().await?)
    }

    /// Returns a container request with the restrictions from `docs/operations/containers.md`.
    fn restricted_container(
        &self,
        program: &str,
        images: &[Image],
    ) -> Result<ContainerRequest<GenericImage>> {
        let (image, tag) =
            find_image(program, images)?.name.split_once(':').context("an image without a version")?;
        let pki = self.layout.pki();
        Ok(GenericImage::new(image, tag)
            .with_network("host")
            .with_readonly_rootfs(true)
            .with_cap_drop("ALL")
            .with_mount(read_only(&pki, &pki.to_string_lossy())))
    }

    /// Returns the container request for a server, with the image's default user, command and health check.
    fn server_container(
        &self,
        process: &Process,
        images: &[Image],
    ) -> Result<ContainerRequest<GenericImage>> {
        let Process { name, binary, .. } = process;
        let data = format!("/var/lib/{binary}");
        let file = format!("/etc/photon/{binary}.toml");
        let section = if matches!(*binary, "flaredb" | "chainfire") { "__NODE" } else { "" };
        Ok(self
            .restricted_container(binary, images)?
            .with_container_name(name)
            .with_mount(Mount::volume_mount(name, &data))
            .with_mount(read_only(&self.layout.config(name), &file))
            .with_env_var(format!("{}{section}__DATA_DIR", binary.to_ascii_uppercase()), data))
    }

    async fn check_image(&self, process: &Process, images: &[Image]) -> Result<()> {
        let actual = self.docker.inspect_container(&process.name, None).await?.image;
        let image = find_image(process.binary, images)?;
        ensure!(actual.as_ref() == Some(&image.id), "{} runs {actual:?}, not {image:?}", process.name);
        Ok(())
    }

    /// Kills and removes the containers on the given nodes, keeping their volumes.
    pub(super) async fn kill(&mut self, nodes: &[u64]) -> Result<()> {
        let names = nodes.iter().flat_map(|node| self.processes_on(*node)).map(|process| process.name);
        let names: Vec<_> = names.collect();
        let containers: Vec<_> = names.iter().map(|name| self.take(name)).collect::<Result<_>>()?;
        try_join_all(containers.into_iter().map(Container::rm)).await?;
        Ok(())
    }

    /// Stops a node's containers with SIGTERM and checks that they exit cleanly. Their volumes are kept.
    pub(super) async fn stop(&mut self, node: u64) -> Result<()> {
        for process in self.processes_on(node).collect::<Vec<_>>() {
            let container = self.take(&process.name)?;
            container.stop_with_timeout(Some(DRAIN_TIMEOUT_S)).await?;
            let code = container.exit_code().await?;
            ensure!(
                code == Some(0),
                "{} exited with {code:?}: {}",
                process.name,
                stderr_tail(&container).await
            );
            container.rm().await?;
        }
        Ok(())
    }

    fn take(&mut self, name: &str) -> Result<Container> {
        self.running.remove(name).with_context(|| format!("{name} is not running"))
    }

    fn processes_on(&self, node: u64) -> impl Iterator<Item = Process> + use<> {
        let suffix = format!("-{node}");
        self.layout.processes().into_iter().filter(move |process| process.name.ends_with(&suffix))
    }

    async fn log_tail(&self, name: &str) -> String {
        match self.running.get(name) {
            Some(container) => stderr_tail(container).await,
            None => String::new(),
        }
    }

    /// Copies the container logs to the log directory, because Docker deletes them with the containers.
    pub(super) async fn save_logs(&self) {
        for (name, container) in &self.running {
            let stderr = container.stderr_to_vec().await.unwrap_or_default();
            if let Err(error) = fs::write(self.layout.logs().join(format!("{name}.log")), stderr) {
                tracing::warn!(name, %error, "cannot save container log");
            }
        }
    }

    /// Waits until Docker reports that every container passes its image's health check.
    pub(super) async fn wait_until_healthy(&self) -> Result<()> {
        let filters = HashMap::from([("health".to_owned(), vec!["healthy".to_owned()])]);
        let options = ListContainersOptions { filters: Some(filters), ..ListContainersOptions::default() };
        wait_for("healthy containers", HEALTHY_TIMEOUT, async || {
            let healthy = self.docker.list_containers(Some(options.clone())).await.ok()?;
            (healthy.len() == self.running.len()).then_some(())
        })
        .await
    }

    /// Opens a service's metadata store on `backend`.
    pub(super) async fn store(&self, backend: Backend, service: Namespace) -> Result<Arc<dyn MetadataStore>> {
        let identity = Some(self.layout.certificate(service.name, "1"));
        let files = CredentialFiles { ca: Some(self.layout.ca()), identity, token: None };
        let ClientTls { ca_pem, identity_pem, .. } = ClientTls::read(&files)?;
        let endpoints = match backend {
            Backend::Chainfire => self.layout.member_urls(),
            _ => self.layout.database_endpoints(),
        };
        let config = MetadataConfig { backend, endpoints, ..MetadataConfig::default() };
        let credentials = Credentials { ca_pem, identity_pem, ..Credentials::default() };
        Ok(metadata_store::open(&config, service, credentials).await?)
    }
}

fn read_only(source: &Path, target: &str) -> Mount {
    Mount::bind_mount(source.display().to_string(), target).with_access_mode(AccessMode::ReadOnly)
}

fn find_image<'a>(program: &str, images: &'a [Image]) -> Result<&'a Image> {
    let name = format!("photoncloud/{program}:");
    images.iter().find(|image| image.name.starts_with(&name)).context("image not found")
}

async fn stderr_tail(container: &Container) -> String {
    let stderr = container.stderr_to_vec().await.unwrap_or_default();
    String::from_utf8_lossy(&stderr[stderr.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned()
}

/// Returns the layout of `photon up --nodes 3`, without FlashDNS and on free ports.
pub(super) fn plan(dir: &Path, service: &str) -> Result<Layout> {
    let mut ports = ports::free(6 * NODE_IDS.len())?.into_iter();
    let mut port = || ports.next().context("not enough free ports");
    let mut members = Vec::new();
    let mut databases = Vec::new();
    for id in NODE_IDS {
        let client_port = port()?;
        let gossip_port = port()?;
        members.push(Member { id, port: port()?, admin_port: port()?, client_port, gossip_port });
        databases.push(Database { id, port: port()?, admin_port: port()? });
    }
    Ok(Layout { members, databases, services: vec![service.to_owned()], ..Layout::empty(dir) })
}
