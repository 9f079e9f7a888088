//! `photon vm launch`: creates and starts an instance.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use clap::Args;
use photon_runtime::output::remark;
use plasmavmc_proto::v1::{CreateInstanceRequest, InterfaceSpec, Operation, create_instance_request::Source};
use tokio::time::sleep;
use tonic::{Response, Status};
use uuid::Uuid;

use super::{
    Session, check_response,
    hardware::{Devices, Platform},
    instance,
    lifecycle::Timing,
    operation::{self, Wait},
    parse::{self, format_size},
    ssh, text_file,
};
use crate::{connect::PrismNet, failure::Misuse, image::catalog};

/// Size limit for cloud-init user data.
const USER_DATA_BYTES_MAX: usize = 64 << 10;
/// Maximum number of create requests. They share one client token, so at most one instance is created.
const ATTEMPTS: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Specification of an instance.
#[derive(Debug, Args)]
pub(super) struct Launch {
    /// Image name or ID, a name from `photon image catalog list`, volume:NAME to boot from a volume, or
    /// template:NAME to resume from a template.
    #[arg(value_name = "IMAGE", value_parser = parse::source)]
    source: Source,
    #[command(flatten)]
    options: Options,
}

/// Launch options other than the source.
#[derive(Debug, Args)]
pub(super) struct Options {
    /// Instance name, also used in its networks: letters, digits and hyphens. Default: the image name with a
    /// numeric suffix.
    name: Option<String>,
    #[command(flatten)]
    size: Size,
    #[command(flatten)]
    networking: NetworkOptions,
    #[command(flatten)]
    first_boot: FirstBoot,
    #[command(flatten)]
    placement: PlacementOptions,
    /// Additional volume to attach (name or ID). Repeatable.
    #[arg(long = "volume", value_name = "VOLUME", value_delimiter = ',')]
    volumes: Vec<String>,
    /// A tag. Repeatable.
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Create the instance without starting it.
    #[arg(long)]
    off: bool,
    /// Refuse to delete the instance until this is turned off with `photon vm update`.
    #[arg(long)]
    deletion_protection: bool,
    #[command(flatten)]
    timing: Timing,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    platform: Platform,
    #[command(flatten)]
    devices: Devices,
}

/// CPU, memory and disk options.
#[derive(Debug, Args)]
struct Size {
    /// Number of vCPUs. Default: 1.
    #[arg(long, value_name = "NUMBER")]
    cpus: Option<u32>,
    /// Memory, e.g. 512M or 2G. Default: the image's minimum, or 1G.
    #[arg(long, value_name = "SIZE", value_parser = parse::memory)]
    memory: Option<u32>,
    /// Disk size, e.g. 20G. Default: the image size, and at least 10G for an image from the catalog. With an
    /// ISO image, creates an empty disk.
    #[arg(long, value_name = "SIZE", value_parser = parse::disk)]
    disk: Option<u64>,
}

/// Network options.
#[derive(Debug, Args)]
struct NetworkOptions {
    /// Network name or ID, optionally followed by addresses and security groups. Repeatable. Default: the
    /// project's network, or a new default network.
    #[arg(long = "network", value_name = "NETWORK[,address=ADDRESS][,mac=MAC][,group=GROUP]", value_parser = parse::interface)]
    networks: Vec<InterfaceSpec>,
    /// Existing `photon net` port to attach (name or ID). Repeatable. Kept when the instance is deleted.
    #[arg(long = "port", value_name = "PORT", value_delimiter = ',')]
    ports: Vec<String>,
    /// Do not attach any network.
    #[arg(long, conflicts_with_all = ["networks", "ports"])]
    no_network: bool,
}

/// Options passed to cloud-init in the guest.
#[derive(Debug, Args)]
struct FirstBoot {
    /// SSH key to authorize, from `photon vm key` (name or ID). Repeatable. Default: in a cloud with default
    /// networks, the key of `photon vm ssh`.
    #[arg(long = "key", value_name = "KEY", value_delimiter = ',')]
    keys: Vec<String>,
    /// Do not authorize the key of `photon vm ssh`.
    #[arg(long, conflicts_with = "keys")]
    no_key: bool,
    /// File with cloud-init user data for the first boot.
    #[arg(long, value_name = "FILE")]
    user_data: Option<PathBuf>,
}

/// Placement options.
#[derive(Debug, Args)]
struct PlacementOptions {
    /// Placement group name or ID; see `photon vm group`.
    #[arg(long, value_name = "GROUP", default_value = "", hide_default_value = true)]
    group: String,
    /// Node to run on. Default: one with capacity.
    #[arg(long, alias = "machine", value_name = "NODE", default_value = "", hide_default_value = true)]
    node: String,
    /// Storage pool for the new disks. Default: the node's data directory, or the pools of a backup's disks.
    #[arg(long, value_name = "POOL", default_value = "", hide_default_value = true)]
    pool: String,
    /// Zone to run in.
    #[arg(long, value_name = "ZONE", default_value = "", hide_default_value = true)]
    zone: String,
    /// Restart the instance on another node if its node fails. Its disks are mirrored on two nodes, if there
    /// are two.
    #[arg(long)]
    recovers: bool,
}

impl NetworkOptions {
    fn interfaces(self) -> Vec<InterfaceSpec> {
        let port_interface = |port| InterfaceSpec { port, ..InterfaceSpec::default() };
        self.networks.into_iter().chain(self.ports.into_iter().map(port_interface)).collect()
    }
}

/// Reads a `--user-data` file. Warns if cloud-init would not recognize its format.
pub(super) fn read_user_data(file: &Path) -> Result<Vec<u8>> {
    let data = fs::read(file).with_context(|| format!("{} cannot be read", file.display()))?;
    let (data, is_known_format) = text_file::normalize_user_data(data);
    if !is_known_format {
        remark(&format!(
            "warning: cloud-init ignores {}, which begins with neither #cloud-config nor #!",
            file.display()
        ));
    }
    if data.len() > USER_DATA_BYTES_MAX {
        let file = file.display();
        let limit = format_size(USER_DATA_BYTES_MAX as u64);
        let message =
            format!("{file} is too long: at most {limit} are accepted; have the guest download the rest");
        return Err(Misuse(message).into());
    }
    Ok(data)
}

impl Options {
    pub(super) fn wait(&self) -> Wait {
        Wait { no_wait: self.wait.no_wait }
    }

    /// Builds the create request by applying these options to `base`.
    pub(super) fn into_request(self, base: CreateInstanceRequest) -> Result<CreateInstanceRequest> {
        let user_data =
            self.first_boot.user_data.as_deref().map(read_user_data).transpose()?.unwrap_or_default();
        Ok(CreateInstanceRequest {
            name: self.name.unwrap_or_default(),
            description: self.description.unwrap_or_default(),
            cpus: self.size.cpus.unwrap_or_default(),
            memory_mib: self.size.memory.unwrap_or_default(),
            hardware: self.devices.request(&self.platform),
            cdrom: self.devices.cdrom.unwrap_or_default(),
            driver_cdrom: self.devices.driver_cdrom.unwrap_or_default(),
            disk_iops: self.devices.disk_iops,
            disk_mibps: self.devices.disk_mibps,
            disk_bytes: self.size.disk.unwrap_or_default(),
            volumes: self.volumes,
            has_no_interface: self.networking.no_network,
            interfaces: self.networking.interfaces(),
            key_pairs: self.first_boot.keys,
            public_key: String::new(),
            user_data,
            stays_off: self.off,
            machine: self.placement.node,
            zone: self.placement.zone,
            pool: self.placement.pool,
            group: self.placement.group,
            tags: parse::tags(self.tags),
            recovers: self.placement.recovers,
            shutdown_timeout_s: self.timing.shutdown_timeout,
            start_order: self.timing.start_order,
            start_delay_s: self.timing.start_delay,
            deletion_protection: self.deletion_protection.then_some(true),
            client_token: Uuid::new_v4().to_string(),
            ..base
        })
    }
}

/// Creates an instance and waits until it is running.
pub(super) async fn run(args: Launch, session: &Session, networks: Option<PrismNet>) -> Result<()> {
    let base =
        CreateInstanceRequest { project: session.project(), source: Some(args.source), ..Default::default() };
    let wait = args.options.wait();
    finish(begin(base, args.options, session, networks).await?, &wait, session).await
}

/// Creates an instance with the project and boot source of the partial request `base`.
pub(super) async fn begin(
    base: CreateInstanceRequest,
    options: Options,
    session: &Session,
    networks: Option<PrismNet>,
) -> Result<Operation> {
    let request = request_with_default_key(base, options, networks).await?;
    if let Some(Source::Image(image)) = &request.source {
        catalog::fetch_if_missing(image, session).await?;
    }
    let requested_name = request.name.clone();
    let source = request.source.clone();
    let result = match (create(request, session).await, source) {
        (Err(status), Some(Source::Image(image))) => Err(catalog::suggest(status, &image, session).await),
        (result, _) => result,
    };
    check_response(result, || match requested_name.as_str() {
        "" => "the instance was not created".to_owned(),
        name => format!("instance {name} was not created"),
    })
}

/// Builds the create request. It authorizes the key of `photon vm ssh`, unless the options name another or none.
pub(super) async fn request_with_default_key(
    base: CreateInstanceRequest,
    options: Options,
    networks: Option<PrismNet>,
) -> Result<CreateInstanceRequest> {
    let allows_key = !options.first_boot.no_key;
    let mut request = options.into_request(base)?;
    let needs_key = allows_key
        && request.key_pairs.is_empty()
        && !request.has_no_interface
        && !matches!(request.source, Some(Source::Volume(_)));
    if needs_key && let Some(networks) = networks {
        request.public_key = ssh::default_key(&networks).await.unwrap_or_default();
    }
    let has_keys = !request.public_key.is_empty() || !request.key_pairs.is_empty();
    if has_keys && text_file::omits_default_user(&request.user_data) {
        remark("warning: the SSH keys will reach no user, because `users` in the user data lacks `default`");
    }
    Ok(request)
}

/// Waits for a new instance, and prints it.
pub(super) async fn finish(pending: Operation, wait: &Wait, session: &Session) -> Result<()> {
    let name = pending.instance.as_ref().map_or(&pending.instance_id, |instance| &instance.name).clone();
    let launched = operation::wait_until_done(pending, wait, session).await.with_context(|| {
        let log = session.command(&["logs", &name]);
        let delete = session.command(&["delete", &name]);
        format!(
            "instance {name} was created, but is not running; its console log: {log}; to delete it: {delete}"
        )
    })?;
    instance::print(launched, session).await
}

/// Sends the create request, retrying while its outcome is unknown.
async fn create(request: CreateInstanceRequest, session: &Session) -> Result<Response<Operation>, Status> {
    let mut attempt = 1;
    loop {
        let request = session.request(request.clone());
        match session.client.instances().create_instance(request).await {
            Err(status) if attempt < ATTEMPTS && operation::is_outcome_unknown(&status) => {
                sleep(RETRY_INTERVAL).await
            }
            result => return result,
        }
        attempt += 1;
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        launch: Launch,
    }

    fn parse_request(args: &str) -> Result<CreateInstanceRequest> {
        let cli = TestCli::try_parse_from(["launch"].into_iter().chain(args.split(' ')))?;
        cli.launch.options.into_request(CreateInstanceRequest {
            project: "shop".to_owned(),
            source: Some(cli.launch.source),
            ..Default::default()
        })
    }

    #[test]
    fn options_map_to_request_fields() {
        let parsed = parse_request(
            "debian web --cpus 2 --memory 2G --disk 20G --network shop,address=10.0.0.5 --port web-2 --key ada,bob \
             --volume data --group web --zone a --tag team=shop --recovers --off",
        );
        let parsed = parsed.unwrap();
        assert_eq!((parsed.name.as_str(), parsed.source), ("web", Some(Source::Image("debian".to_owned()))));
        assert_eq!((parsed.cpus, parsed.memory_mib, parsed.disk_bytes), (2, 2_048, 20 << 30));
        let interfaces =
            parsed.interfaces.iter().map(|interface| (interface.network.as_str(), interface.port.as_str()));
        assert_eq!(interfaces.collect::<Vec<_>>(), [("shop", ""), ("", "web-2")]);
        assert_eq!(
            (parsed.key_pairs.len(), parsed.volumes.len(), parsed.tags["team"].as_str()),
            (2, 1, "shop")
        );
        assert!(parsed.recovers && parsed.stays_off && !parsed.has_no_interface);
    }

    #[test]
    fn omitted_options_leave_request_defaults() {
        let parsed = parse_request("volume:data").unwrap();
        let client_token = parsed.client_token.clone();
        assert!(!client_token.is_empty());
        let source = Some(Source::Volume("data".to_owned()));
        assert_eq!(
            parsed,
            CreateInstanceRequest { project: "shop".to_owned(), client_token, source, ..Default::default() }
        );
        assert!(parse_request("debian --no-network").unwrap().has_no_interface);
        for invalid_args in
            ["debian --no-network --network shop", "debian --memory much", "debian --network shop,web"]
        {
            assert!(parse_request(invalid_args).is_err(), "{invalid_args}");
        }
    }

    #[test]
    fn oversized_user_data_is_rejected_locally() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let args = format!("debian --user-data {}", file.path().display());
        for (bytes, is_accepted) in [(USER_DATA_BYTES_MAX, true), (USER_DATA_BYTES_MAX + 1, false)] {
            fs::write(file.path(), vec![b'#'; bytes]).unwrap();
            assert_eq!(parse_request(&args).is_ok(), is_accepted, "{bytes}");
        }
    }
}
