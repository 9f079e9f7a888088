//! `photon vm launch`: a new instance, from a wish to one that runs.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use clap::Args;
use photon_runtime::output::remark;
use plasmavmc_proto::v1::{CreateInstanceRequest, InterfaceSpec, Operation, create_instance_request::Source};
use tokio::time::sleep;
use tonic::{Response, Status};
use uuid::Uuid;

use super::{
    Session, answer,
    hardware::{Devices, Platform},
    instance,
    operation::{self, Wait},
    parse::{self, shown},
    ssh, text_file,
};
use crate::{connect::PrismNet, failure::Misuse};

/// So much cloud-init may be told.
const USER_DATA_BYTES_MAX: usize = 64 << 10;
/// How often an instance is asked for. All requests have the same token, so that there is one in the end.
const ATTEMPTS: u32 = 3;
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Specification of an instance.
#[derive(Debug, Args)]
pub(super) struct Launch {
    /// Image name or ID, volume:NAME to boot from a volume, or template:NAME to resume from a template.
    #[arg(value_name = "IMAGE", value_parser = parse::source)]
    source: Source,
    #[command(flatten)]
    options: Options,
}

/// Launch options other than the source.
#[derive(Debug, Args)]
pub(super) struct Options {
    /// Instance name, also used in its networks: letters, digits and hyphens. Default: the image name with a numeric suffix.
    name: Option<String>,
    #[command(flatten)]
    size: Size,
    #[command(flatten)]
    wiring: Wiring,
    #[command(flatten)]
    first_boot: FirstBoot,
    #[command(flatten)]
    place: Place,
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
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    platform: Platform,
    #[command(flatten)]
    devices: Devices,
}

/// How much it has.
#[derive(Debug, Args)]
struct Size {
    /// Number of vCPUs. Default: 1.
    #[arg(long, value_name = "NUMBER")]
    cpus: Option<u32>,
    /// Memory, e.g. 512M or 2G. Default: the image's minimum, or 1G.
    #[arg(long, value_name = "SIZE", value_parser = parse::memory)]
    memory: Option<u32>,
    /// Disk size, e.g. 20G. Default: the image size. With an ISO image, creates an empty disk.
    #[arg(long, value_name = "SIZE", value_parser = parse::disk)]
    disk: Option<u64>,
}

/// Which networks it is in.
#[derive(Debug, Args)]
struct Wiring {
    /// Network name or ID, optionally followed by an address and security groups. Repeatable. Default: the project's network, or a new
    /// default network.
    #[arg(long = "network", value_name = "NETWORK[,address=ADDRESS][,group=GROUP]", value_parser = parse::interface)]
    networks: Vec<InterfaceSpec>,
    /// Existing `photon net` port to attach (name or ID). Repeatable. Kept when the instance is deleted.
    #[arg(long = "port", value_name = "PORT", value_delimiter = ',')]
    ports: Vec<String>,
    /// Do not attach any network.
    #[arg(long, conflicts_with_all = ["networks", "ports"])]
    no_network: bool,
}

/// What cloud-init gets in the guest.
#[derive(Debug, Args)]
struct FirstBoot {
    /// SSH key to authorize, from `photon vm key` (name or ID). Repeatable. Default: in a cloud with default networks, the key of
    /// `photon vm ssh`.
    #[arg(long = "key", value_name = "KEY", value_delimiter = ',')]
    keys: Vec<String>,
    /// File with cloud-init user data for the first boot.
    #[arg(long, value_name = "FILE")]
    user_data: Option<PathBuf>,
}

/// Where it is.
#[derive(Debug, Args)]
struct Place {
    /// Placement group name or ID; see `photon vm group`.
    #[arg(long, value_name = "GROUP", default_value = "", hide_default_value = true)]
    group: String,
    /// Node to run on. Default: one with capacity.
    #[arg(long, value_name = "MACHINE", default_value = "", hide_default_value = true)]
    machine: String,
    /// Zone to run in.
    #[arg(long, value_name = "ZONE", default_value = "", hide_default_value = true)]
    zone: String,
    /// Restart the instance on another node if its node fails. Its disks are mirrored on two nodes, if there are two.
    #[arg(long)]
    recovers: bool,
}

impl Wiring {
    fn interfaces(self) -> Vec<InterfaceSpec> {
        let of_port = |port| InterfaceSpec { port, ..InterfaceSpec::default() };
        self.networks.into_iter().chain(self.ports.into_iter().map(of_port)).collect()
    }
}

impl FirstBoot {
    /// What the file says.
    fn user_data(&self) -> Result<Vec<u8>> {
        let Some(file) = &self.user_data else { return Ok(Vec::new()) };
        let data = fs::read(file).with_context(|| format!("{} cannot be read", file.display()))?;
        let (data, is_known) = text_file::user_data(data);
        if !is_known {
            remark(&format!(
                "warning: cloud-init ignores {}, which begins with neither #cloud-config nor #!",
                file.display()
            ));
        }
        if data.len() > USER_DATA_BYTES_MAX {
            let (file, limit) = (file.display(), shown(USER_DATA_BYTES_MAX as u64));
            let words = format!("{file} is too long: at most {limit} are accepted; let it fetch the rest");
            return Err(Misuse(words).into());
        }
        Ok(data)
    }
}

impl Options {
    /// All in one request.
    fn request(self, origin: CreateInstanceRequest) -> Result<CreateInstanceRequest> {
        let user_data = self.first_boot.user_data()?;
        Ok(CreateInstanceRequest {
            name: self.name.unwrap_or_default(),
            description: self.description.unwrap_or_default(),
            cpus: self.size.cpus.unwrap_or_default(),
            memory_mib: self.size.memory.unwrap_or_default(),
            hardware: self.devices.request(&self.platform),
            cdrom: self.devices.cdrom.unwrap_or_default(),
            disk_bytes: self.size.disk.unwrap_or_default(),
            volumes: self.volumes,
            has_no_interface: self.wiring.no_network,
            interfaces: self.wiring.interfaces(),
            key_pairs: self.first_boot.keys,
            public_key: String::new(),
            user_data,
            stays_off: self.off,
            machine: self.place.machine,
            zone: self.place.zone,
            group: self.place.group,
            tags: parse::tags(self.tags),
            recovers: self.place.recovers,
            client_token: Uuid::new_v4().to_string(),
            ..origin
        })
    }
}

/// Makes an instance, and waits until it runs.
///
/// # Errors
/// Why there is none, or why it does not run.
pub(super) async fn run(wanted: Launch, session: &Session, networks: Option<PrismNet>) -> Result<()> {
    let origin = CreateInstanceRequest {
        project: session.project(),
        source: Some(wanted.source),
        ..Default::default()
    };
    launch(origin, wanted.options, session, networks).await
}

/// The same from a request that says only what it is made of.
pub(super) async fn launch(
    origin: CreateInstanceRequest,
    wanted: Options,
    session: &Session,
    networks: Option<PrismNet>,
) -> Result<()> {
    let wait = Wait { no_wait: wanted.wait.no_wait };
    let mut request = wanted.request(origin)?;
    let needs_key = request.key_pairs.is_empty()
        && !request.has_no_interface
        && !matches!(request.source, Some(Source::Volume(_)));
    if needs_key && let Some(networks) = networks {
        request.public_key = ssh::default_key(&networks).await.unwrap_or_default();
    }
    let wanted = request.name.clone();
    let begun = answer(create(request, session).await, || match wanted.as_str() {
        "" => "the instance was not created".to_owned(),
        name => format!("instance {name} was not created"),
    })?;
    let name = begun.instance.as_ref().map_or(&begun.instance_id, |instance| &instance.name).clone();
    let launched = operation::until_done(begun, &wait, session).await.with_context(|| {
        let (log, delete) = (session.command(&["log", &name]), session.command(&["delete", &name]));
        format!(
            "instance {name} was created, but is not running; its console log: {log}; to delete it: {delete}"
        )
    })?;
    instance::print(launched, session).await
}

/// Asks for an instance, and again if nobody knows what has become of that.
async fn create(request: CreateInstanceRequest, session: &Session) -> Result<Response<Operation>, Status> {
    let mut attempt = 1;
    loop {
        let request = session.request(request.clone());
        match session.client.instances().create_instance(request).await {
            Err(status) if attempt < ATTEMPTS && operation::is_open(&status) => sleep(ASK_AGAIN_AFTER).await,
            answered => return answered,
        }
        attempt += 1;
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Typed {
        #[command(flatten)]
        launch: Launch,
    }

    fn request(words: &str) -> Result<CreateInstanceRequest> {
        let typed = Typed::try_parse_from(["launch"].into_iter().chain(words.split(' ')))?;
        typed.launch.options.request(CreateInstanceRequest {
            project: "shop".to_owned(),
            source: Some(typed.launch.source),
            ..Default::default()
        })
    }

    #[test]
    fn instance_is_one_request_with_all_that_it_gets() {
        let typed = request(
            "debian web --cpus 2 --memory 2G --disk 20G --network shop,address=10.0.0.5 --port web-2 --key ada,bob \
             --volume data --group web --zone a --tag team=shop --recovers --off",
        );
        let typed = typed.unwrap();
        assert_eq!((typed.name.as_str(), typed.source), ("web", Some(Source::Image("debian".to_owned()))));
        assert_eq!((typed.cpus, typed.memory_mib, typed.disk_bytes), (2, 2_048, 20 << 30));
        let places = typed.interfaces.iter().map(|wanted| (wanted.network.as_str(), wanted.port.as_str()));
        assert_eq!(places.collect::<Vec<_>>(), [("shop", ""), ("", "web-2")]);
        assert_eq!((typed.key_pairs.len(), typed.volumes.len(), typed.tags["team"].as_str()), (2, 1, "shop"));
        assert!(typed.recovers && typed.stays_off && !typed.has_no_interface);
    }

    #[test]
    fn nothing_that_was_not_typed_is_asked_for() {
        let typed = request("volume:data").unwrap();
        let client_token = typed.client_token.clone();
        assert!(!client_token.is_empty());
        let source = Some(Source::Volume("data".to_owned()));
        assert_eq!(
            typed,
            CreateInstanceRequest { project: "shop".to_owned(), client_token, source, ..Default::default() }
        );
        assert!(request("debian --no-network").unwrap().has_no_interface);
        for wrong in
            ["debian --no-network --network shop", "debian --memory much", "debian --network shop,web"]
        {
            assert!(request(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn what_is_too_long_for_cloud_init_is_refused_before_anybody_is_asked() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let words = format!("debian --user-data {}", file.path().display());
        for (bytes, is_accepted) in [(USER_DATA_BYTES_MAX, true), (USER_DATA_BYTES_MAX + 1, false)] {
            fs::write(file.path(), vec![b'#'; bytes]).unwrap();
            assert_eq!(request(&words).is_ok(), is_accepted, "{bytes}");
        }
    }
}
