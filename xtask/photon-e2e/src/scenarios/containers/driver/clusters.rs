//! Three machines that are this one, each with a container of FlareDB and one of ChainFire.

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

/// The machines, by the ids of their nodes.
pub(super) const MACHINES: [u64; 3] = [1, 2, 3];
const READY_AT_MOST: Duration = Duration::from_secs(30);
const HEALTHY_AT_MOST: Duration = Duration::from_secs(30);
/// How long a process may take to drain before it is killed.
const DRAIN_AT_MOST_S: i32 = 20;
const LAST_WORDS_BYTES: usize = 2_000;

type Container = ContainerAsync<GenericImage>;

/// Both clusters; they end with this value.
#[derive(Debug)]
pub(super) struct Clusters {
    docker: Docker,
    pub(super) layout: Layout,
    /// What runs, by the process's name.
    running: BTreeMap<String, Container>,
}

impl Clusters {
    /// Makes everything that the containers will read, and a certificate for a service.
    ///
    /// # Errors
    /// When this is not root, or a binary is not built.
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

    /// Makes images of this version, and has the daemon load them. No registry is asked for any.
    ///
    /// # Errors
    /// When they cannot be made, or the daemon does not take them.
    pub(super) async fn load(&self, programs: &[Program], version: &str) -> Result<Vec<Image>> {
        let archive = self.layout.folder.join("images.tar");
        let binaries = binary("photon")?;
        let binaries = binaries.parent().context("the binaries are in no folder")?;
        let images = image::write(binaries, programs, version, &archive)?;
        let body = body_full(fs::read(&archive)?.into());
        let mut loading = self.docker.import_image(ImportImageOptions::default(), body, None);
        while let Some(step) = loading.next().await {
            step?;
        }
        fs::remove_file(archive)?;
        Ok(images)
    }

    /// Starts new containers on these machines, on the volumes that are there, and waits until they are ready.
    ///
    /// # Errors
    /// When one is not in time; with its last words.
    pub(super) async fn start(&mut self, machines: &[u64], images: &[Image]) -> Result<()> {
        self.start_processes(machines.iter().flat_map(|machine| self.on(*machine)).collect(), images).await
    }

    /// The same for these processes.
    pub(super) async fn start_processes(&mut self, starting: Vec<Process>, images: &[Image]) -> Result<()> {
        let requests = starting.iter().map(|process| self.request(process, images));
        let requests = requests.collect::<Result<Vec<_>>>()?;
        let started = try_join_all(requests.into_iter().map(ContainerRequest::start)).await?;
        self.running.extend(starting.iter().map(|process| process.name.clone()).zip(started));
        for process in &starting {
            self.runs_its_image(process, images).await?;
            let patience = Timeout::new("it to be ready", READY_AT_MOST);
            while !is_ready(process.admin_port).await {
                if let Err(late) = patience.look_again().await {
                    return Err(late.context(self.last_words(&process.name).await));
                }
            }
        }
        Ok(())
    }

    /// Runs a command in a container of the `photon` image, with this context file.
    pub(super) async fn photon(&self, images: &[Image], contexts: &Path, line: &str) -> Result<()> {
        let request = self
            .restricted("photon", images)?
            .with_mount(read_only(contexts, "/contexts.toml"))
            .with_env_var("PHOTON_CONFIG", "/contexts.toml")
            .with_cmd(line.split(' '))
            .with_ready_conditions(vec![WaitFor::exit(ExitWaitStrategy::new())]);
        let container = Box::pin(request.start()).await?;
        let code = container.exit_code().await?;
        ensure!(code == Some(0), "photon {line} ended with {code:?}: {}", words_of(&container).await);
        Ok(container.rm().await?)
    }

    /// A container as `docs/operations/containers.md` runs it.
    fn restricted(&self, program: &str, images: &[Image]) -> Result<ContainerRequest<GenericImage>> {
        let (image, tag) =
            image_of(program, images)?.name.split_once(':').context("an image without a version")?;
        let pki = self.layout.pki();
        Ok(GenericImage::new(image, tag)
            .with_network("host")
            .with_readonly_rootfs(true)
            .with_cap_drop("ALL")
            .with_mount(read_only(&pki, &pki.to_string_lossy())))
    }

    /// A server's container. Its user, command and health check are the image's own.
    fn request(&self, process: &Process, images: &[Image]) -> Result<ContainerRequest<GenericImage>> {
        let Process { name, binary, .. } = process;
        let data = format!("/var/lib/{binary}");
        let file = format!("/etc/photon/{binary}.toml");
        let section = if matches!(*binary, "flaredb" | "chainfire") { "__NODE" } else { "" };
        Ok(self
            .restricted(binary, images)?
            .with_container_name(name)
            .with_mount(Mount::volume_mount(name, &data))
            .with_mount(read_only(&self.layout.config(name), &file))
            .with_env_var(format!("{}{section}__DATA_DIR", binary.to_ascii_uppercase()), data))
    }

    async fn runs_its_image(&self, process: &Process, images: &[Image]) -> Result<()> {
        let runs = self.docker.inspect_container(&process.name, None).await?.image;
        let image = image_of(process.binary, images)?;
        ensure!(runs.as_ref() == Some(&image.id), "{} runs {runs:?}, not {image:?}", process.name);
        Ok(())
    }

    /// `kill -9` for everything on these machines; what is left are the volumes.
    ///
    /// # Errors
    /// When something did not run.
    pub(super) async fn kill(&mut self, machines: &[u64]) -> Result<()> {
        let names = machines.iter().flat_map(|machine| self.on(*machine)).map(|process| process.name);
        let killed: Vec<_> =
            names.collect::<Vec<_>>().iter().map(|name| self.take(name)).collect::<Result<_>>()?;
        try_join_all(killed.into_iter().map(Container::rm)).await?;
        Ok(())
    }

    /// SIGTERM for everything on a machine; what is left are the volumes.
    ///
    /// # Errors
    /// When something did not end well.
    pub(super) async fn stop(&mut self, machine: u64) -> Result<()> {
        for process in self.on(machine).collect::<Vec<_>>() {
            let container = self.take(&process.name)?;
            container.stop_with_timeout(Some(DRAIN_AT_MOST_S)).await?;
            let code = container.exit_code().await?;
            ensure!(code == Some(0), "{} ended with {code:?}: {}", process.name, words_of(&container).await);
            container.rm().await?;
        }
        Ok(())
    }

    fn take(&mut self, name: &str) -> Result<Container> {
        self.running.remove(name).with_context(|| format!("{name} does not run"))
    }

    fn on(&self, machine: u64) -> impl Iterator<Item = Process> + use<> {
        let ending = format!("-{machine}");
        self.layout.processes().into_iter().filter(move |process| process.name.ends_with(&ending))
    }

    async fn last_words(&self, name: &str) -> String {
        match self.running.get(name) {
            Some(container) => words_of(container).await,
            None => String::new(),
        }
    }

    /// Copies what the containers have said into the folder of logs; it would go away with them.
    pub(super) async fn keep_logs(&self) {
        for (name, container) in &self.running {
            let words = container.stderr_to_vec().await.unwrap_or_default();
            if let Err(error) = fs::write(self.layout.logs().join(format!("{name}.log")), words) {
                tracing::warn!(name, %error, "the log of a container was not kept");
            }
        }
    }

    /// Waits until Docker itself says that all are healthy, by asking the binaries in the images.
    ///
    /// # Errors
    /// When it does not in time.
    pub(super) async fn are_healthy(&self) -> Result<()> {
        let filters = HashMap::from([("health".to_owned(), vec!["healthy".to_owned()])]);
        let options = ListContainersOptions { filters: Some(filters), ..ListContainersOptions::default() };
        wait_for("healthy containers", HEALTHY_AT_MOST, async || {
            let healthy = self.docker.list_containers(Some(options.clone())).await.ok()?;
            (healthy.len() == self.running.len()).then_some(())
        })
        .await
    }

    /// A service's metadata store in one of the clusters.
    ///
    /// # Errors
    /// When the cluster does not let the service in.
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

fn image_of<'a>(program: &str, images: &'a [Image]) -> Result<&'a Image> {
    let name = format!("photoncloud/{program}:");
    images.iter().find(|image| image.name.starts_with(&name)).context("there is no such image")
}

async fn words_of(container: &Container) -> String {
    let words = container.stderr_to_vec().await.unwrap_or_default();
    String::from_utf8_lossy(&words[words.len().saturating_sub(LAST_WORDS_BYTES)..]).into_owned()
}

/// What `photon up --nodes 3` starts, without FlashDNS, on free ports.
pub(super) fn plan(folder: &Path, service: &str) -> Result<Layout> {
    let mut ports = ports::free(6 * MACHINES.len())?.into_iter();
    let mut port = || ports.next().context("too few ports were found");
    let (mut members, mut databases) = (Vec::new(), Vec::new());
    for id in MACHINES {
        let (client_port, gossip_port) = (port()?, port()?);
        members.push(Member { id, port: port()?, admin_port: port()?, client_port, gossip_port });
        databases.push(Database { id, port: port()?, admin_port: port()? });
    }
    Ok(Layout { members, databases, services: vec![service.to_owned()], ..Layout::empty(folder) })
}
