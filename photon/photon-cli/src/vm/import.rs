//! `photon vm import` and `photon vm volume import`: upload disks from another hypervisor to a node.
//!
//! The archive is parsed here, so the server sees only disks and an ordinary launch request. The server
//! creates nothing until the last message confirms that the whole input was read and verified.

mod archive;
mod guest;
mod ova;
mod ovf;
mod plan;
mod proxmox;
mod vma;

use std::{convert::identity, path::PathBuf, thread, time::Duration};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use futures::{StreamExt as _, stream};
use photon_client::syntax::xml;
use plasmavmc_proto::v1::{
    CreateInstanceRequest, CreateVolumeRequest, ImportDisk, ImportDisksRequest, ImportDisksResponse,
    ImportSpec, Volume,
};
use tokio::{sync::mpsc, time::timeout};
use tonic::Code;

use self::{archive::Event, guest::Guest, plan::Plan};
use super::{Session, errors, launch, parse};
use crate::{
    image::{import::Format, source::Source},
    storage::Progress,
};

pub(super) const EXAMPLES: &str = "Examples:
  photon vm import appliance.ova --dry-run
  photon vm import vzdump-qemu-100.vma.zst web --network shop
  ssh pve vzdump 100 --stdout --compress zstd | photon vm import - --off
Name, size, hardware and MAC addresses default to those in the file. Each --network connects one adapter, in order.";

const QUEUED_MESSAGES: usize = 2;
/// Empty regions and skipped files yield no data, but the server ends a call that stays silent.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// An archive, and the launch options that override its settings.
#[derive(Debug, Args)]
pub(super) struct Import {
    /// OVA or Proxmox backup (.vma, .vma.zst, .vma.gz or .vma.lzo), as a file or URL; - reads stdin.
    file: PathBuf,
    /// Print the instance and the settings that it cannot keep, without reading the disks.
    #[arg(long)]
    dry_run: bool,
    /// Generate MAC addresses, e.g. for a second copy.
    #[arg(long)]
    new_macs: bool,
    /// Leave out the TPM, which excludes --recovers.
    #[arg(long, conflicts_with = "tpm")]
    no_tpm: bool,
    #[command(flatten)]
    options: launch::Options,
}

/// A disk image and the volume that it becomes.
#[derive(Debug, Args)]
pub(super) struct ImportVolume {
    /// Disk image file or URL; - reads stdin. May be compressed.
    file: PathBuf,
    /// Volume name.
    name: String,
    /// Image format. Default: detected from the file header.
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Minimum volume size, e.g. 100G. Quota and capacity for it are checked before the upload.
    #[arg(long, value_name = "SIZE", value_parser = parse::disk)]
    size: Option<u64>,
    /// Node to store it on. Default: one with capacity.
    #[arg(long)]
    node: Option<String>,
    /// Storage pool. Default: default.
    #[arg(long)]
    pool: Option<String>,
}

impl Import {
    fn into_request(self, project: String, guest: &mut Guest) -> Result<CreateInstanceRequest> {
        let mut request =
            self.options.into_request(CreateInstanceRequest { project, ..Default::default() })?;
        guest.has_tpm &= !self.no_tpm;
        if self.new_macs {
            guest.nics.iter_mut().for_each(|nic| nic.mac = None);
        }
        guest.complete(&mut request)?;
        Ok(request)
    }
}

/// Creates an instance from an archive, and waits until it is running.
pub(super) async fn run(args: Import, session: &Session) -> Result<()> {
    let error_context = format!("the import of {} failed", args.file.display());
    let wait = args.options.wait();
    let mut source = Source::open(&args.file).await?;
    let progress = &Progress::new(source.bytes);
    let (chunk_sender, chunks) = mpsc::channel(QUEUED_MESSAGES);
    let (event_sender, events) = mpsc::channel(QUEUED_MESSAGES);
    thread::spawn(move || archive::read(chunks, event_sender));
    let feed = async move { source.send(&chunk_sender, identity, progress).await };
    let import = async {
        tokio::select! {
            // The reader would take a failed download for the end of the file.
            biased;
            Err(error) = feed => Err(error),
            outcome = Box::pin(import_guest(args, events, progress, session)) => outcome,
        }
    };
    match progress.display_during(Box::pin(import)).await.context(error_context)? {
        Outcome::Planned(plan) => plan.print(session.output),
        Outcome::Created(response) => {
            let operation = response.operation.context("the server returned no instance")?;
            launch::finish(operation, &wait, session).await
        }
    }
}

enum Outcome {
    Planned(Box<Plan>),
    Created(Box<ImportDisksResponse>),
}

async fn import_guest(
    args: Import,
    mut events: mpsc::Receiver<Event>,
    progress: &Progress,
    session: &Session,
) -> Result<Outcome> {
    let mut guest = match events.recv().await {
        Some(Event::Guest(guest)) => *guest,
        Some(Event::Failed(error)) => return Err(error),
        _ => bail!("the file describes no virtual machine"),
    };
    let is_dry_run = args.dry_run;
    let request = args.into_request(session.project(), &mut guest)?;
    if is_dry_run {
        return Ok(Outcome::Planned(Box::new(Plan::new(request, guest))));
    }
    for setting in &guest.not_kept {
        progress.print_line(&format!("not kept: {setting}"));
    }
    let disk_count = guest.disks.len();
    let spec = ImportSpec { instance: Some(request), disks: guest.disks, ..ImportSpec::default() };
    let (sender, messages) = mpsc::channel(QUEUED_MESSAGES);
    let forward = async move {
        while let Some(event) = events.recv().await {
            match event {
                Event::Failed(error) => return Err(error),
                // The UEFI variables are dropped if the command line chose another firmware.
                Event::Message(message) if (message.disk as usize) < disk_count => {
                    // If the call is already closed, its status gives the reason.
                    drop(sender.send(*message).await);
                }
                _ => {}
            }
        }
        progress.set_message("are being checked and stored".to_owned());
        Ok(())
    };
    tokio::select! {
        Err(error) = forward => Err(error),
        response = Box::pin(upload(spec, messages, session)) => Ok(Outcome::Created(Box::new(response?))),
    }
}

/// Creates a detached volume from a disk image.
pub(super) async fn volume(args: ImportVolume, session: &Session) -> Result<Volume> {
    let mut source = Source::open(&args.file).await?;
    let progress = &Progress::new(source.bytes);
    let volume = CreateVolumeRequest {
        project: session.project(),
        name: args.name,
        pool: args.pool.unwrap_or_default(),
        ..CreateVolumeRequest::default()
    };
    let disk = ImportDisk {
        size_bytes: args.size.unwrap_or_default(),
        is_image: true,
        format: args.format.map(Format::to_proto).unwrap_or_default(),
        ..ImportDisk::default()
    };
    let node = args.node.unwrap_or_default();
    let spec = ImportSpec { instance: None, volume: Some(volume), node, disks: vec![disk] };
    let (sender, messages) = mpsc::channel(QUEUED_MESSAGES);
    let feed = async move {
        let mut end = 0;
        let to_message = |data: Vec<u8>| {
            let offset = end;
            end += data.len() as u64;
            ImportDisksRequest { offset, data, ..ImportDisksRequest::default() }
        };
        source.send(&sender, to_message, progress).await?;
        drop(sender.send(ImportDisksRequest { is_last: true, ..ImportDisksRequest::default() }).await);
        progress.set_message("are being checked and stored".to_owned());
        anyhow::Ok(())
    };
    let import = async {
        tokio::select! {
            Err(error) = feed => Err(error),
            response = Box::pin(upload(spec, messages, session)) => response,
        }
    };
    let response = progress.display_during(Box::pin(import)).await;
    let response = response.with_context(|| format!("the import of {} failed", args.file.display()))?;
    response.volume.context("the server returned no volume")
}

/// Makes the call. It has no deadline, because its duration depends on the size of the disks.
async fn upload(
    spec: ImportSpec,
    messages: mpsc::Receiver<ImportDisksRequest>,
    session: &Session,
) -> Result<ImportDisksResponse> {
    let first = ImportDisksRequest { spec: Some(spec), ..ImportDisksRequest::default() };
    let rest = stream::unfold(messages, |mut messages| async move {
        let message = match timeout(KEEPALIVE_INTERVAL, messages.recv()).await {
            Ok(message) => message?,
            Err(_elapsed) => ImportDisksRequest::default(),
        };
        Some((message, messages))
    });
    match session.client.imports().import_disks(stream::iter([first]).chain(rest).boxed()).await {
        Ok(response) => Ok(response.into_inner()),
        Err(status) if status.code() == Code::Unimplemented => bail!("the server runs an older release"),
        Err(status) => Err(errors::TRANSLATION.explain(status).into()),
    }
}

#[cfg(test)]
mod tests;
