//! `photon image import`: an image on its way from a file to the cloud.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use futures::stream;
use photon_runtime::output::remark;
use plasmavmc_proto::v1::{Image, ImageFormat, ImageSpec, ImportImageRequest, import_image_request::Step};
use tokio::sync::mpsc;
use tonic::Request;

use super::{
    row::ImageRow,
    source::{self, STDIN, Source},
};
use crate::{
    failure::Misuse,
    storage::Progress,
    vm::{Session, answer, parse},
};

/// So many messages are read ahead.
const PIECES_AHEAD: usize = 4;
/// How compressed files end. PlasmaVMC unpacks them.
const COMPRESSED: [&str; 4] = ["bz2", "gz", "xz", "zst"];

/// Specification of an image.
#[derive(Debug, Args)]
pub(super) struct Import {
    /// Image file or URL; - reads stdin. May be compressed or an OVA.
    file: PathBuf,
    /// Image name. Default: the file name without its extension.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Image format. Default: detected from the file header.
    #[arg(long, value_enum)]
    format: Option<Format>,
    /// Disk to import from a multi-disk OVA or tar archive.
    #[arg(long, value_name = "FILE")]
    member: Option<String>,
    /// Reject the file unless it has this SHA-256 checksum.
    #[arg(long, value_name = "DIGITS", default_value = "", hide_default_value = true)]
    sha256: String,
    /// Initrd file; implies that the image is a Linux kernel.
    #[arg(long, value_name = "FILE")]
    initrd: Option<PathBuf>,
    /// Command line for a Linux kernel image, e.g. console=ttyS0.
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true,
        allow_hyphen_values = true
    )]
    kernel_arguments: String,
    /// Minimum instance memory, e.g. 512M.
    #[arg(long, value_name = "SIZE", value_parser = parse::memory)]
    memory: Option<u32>,
    /// Share the image with all projects. Operators only.
    #[arg(long)]
    public: bool,
    /// A tag. Repeatable.
    #[arg(long = "tag", value_name = "NAME=VALUE", value_parser = parse::tag)]
    tags: Vec<(String, String)>,
    /// Description.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Raw disk image.
    Raw,
    /// QEMU disk image.
    Qcow2,
    /// VMware disk image.
    Vmdk,
    /// Legacy Hyper-V and Azure disk image.
    Vhd,
    /// Hyper-V disk image.
    Vhdx,
    /// VirtualBox disk image.
    Vdi,
    /// CD image, such as an OS installer.
    Iso,
    /// Linux kernel without a disk.
    Kernel,
}

impl Format {
    /// As the API has it.
    fn number(self) -> i32 {
        let format = match self {
            Self::Raw => ImageFormat::Raw,
            Self::Qcow2 => ImageFormat::Qcow2,
            Self::Vmdk => ImageFormat::Vmdk,
            Self::Vhd => ImageFormat::Vhd,
            Self::Vhdx => ImageFormat::Vhdx,
            Self::Vdi => ImageFormat::Vdi,
            Self::Iso => ImageFormat::Iso,
            Self::Kernel => ImageFormat::Kernel,
        };
        format.into()
    }
}

impl Import {
    fn spec(&self, project: String) -> Result<ImageSpec> {
        let name = match &self.name {
            Some(name) => name.clone(),
            None => name_of(&self.file)?,
        };
        let format = self.format.or_else(|| self.initrd.is_some().then_some(Format::Kernel));
        Ok(ImageSpec {
            project,
            name,
            description: self.description.clone(),
            format: format.map(Format::number).unwrap_or_default(),
            sha256: self.sha256.to_ascii_lowercase(),
            is_public: self.public,
            member: self.member.clone().unwrap_or_default(),
            memory_mib_min: self.memory.unwrap_or_default(),
            kernel_arguments: self.kernel_arguments.clone(),
            tags: parse::tags(self.tags.clone()),
        })
    }
}

/// What an image is called by its file.
fn name_of(file: &Path) -> Result<String> {
    let file = source::url(file).and_then(|url| url.split(['?', '#']).next()).map_or(file, Path::new);
    let is_compressed = file.extension().is_some_and(|found| COMPRESSED.iter().any(|known| found == *known));
    let packed = if is_compressed { file.file_stem().map(Path::new) } else { None };
    let name = packed.unwrap_or(file).file_stem().unwrap_or_default().to_string_lossy().into_owned();
    if file.as_os_str() == STDIN || name.is_empty() {
        let words = "an image from stdin needs a name: photon image import - --name NAME";
        return Err(Misuse(words.to_owned()).into());
    }
    Ok(name)
}

/// Imports an image, and shows it.
///
/// # Errors
/// When a file cannot be read, or is no image.
pub(super) async fn run(wanted: Import, session: &Session) -> Result<()> {
    let spec = wanted.spec(session.project())?;
    let mut sources = vec![Source::open(&wanted.file).await?];
    if let Some(initrd) = &wanted.initrd {
        sources.push(Source::open(initrd).await?);
    }
    let progress = Progress::new(sources.iter().map(|source| source.bytes).sum());
    let imported = progress.shown(import(spec, &mut sources, &progress, session)).await?;
    let row = ImageRow::from(imported);
    session.output.row(&row)?;
    remark(&format!("To start an instance of it: {}", session.command(&["launch", &row.called()])));
    Ok(())
}

async fn import(
    spec: ImageSpec,
    sources: &mut [Source],
    progress: &Progress,
    session: &Session,
) -> Result<Image> {
    let failed = format!("image {} was not imported", spec.name);
    let (sender, receiver) = mpsc::channel(PIECES_AHEAD);
    let next = |mut steps: mpsc::Receiver<Step>| async move {
        let step = Some(steps.recv().await?);
        Some((ImportImageRequest { step }, steps))
    };
    // It takes as long as the data needs.
    let request = Request::new(stream::unfold(receiver, next));
    let mut images = session.client.images();
    let mut call = Box::pin(images.import_image(request));
    let answered = tokio::select! {
        answered = &mut call => answered,
        sent = send(spec, sources, &sender, progress) => {
            // If something cannot be read, the call is given up: to whom it goes, an end would be that of the image.
            sent?;
            drop(sender);
            progress.note("are being checked and stored".to_owned());
            call.await
        }
    };
    answer(answered, || failed)
}

/// Sends what an image is, then its data, then what its kernel starts with.
async fn send(
    spec: ImageSpec,
    sources: &mut [Source],
    to: &mpsc::Sender<Step>,
    progress: &Progress,
) -> Result<()> {
    let mut before = Step::Spec(spec);
    for source in sources {
        if to.send(before).await.is_err() {
            return Ok(());
        }
        source.send(to, progress).await?;
        before = Step::BeginsInitrd(true);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::image::source::PIECE_BYTES;

    #[derive(Debug, Parser)]
    struct Typed {
        #[command(flatten)]
        import: Import,
    }

    fn spec(words: &str) -> Result<ImageSpec> {
        let typed = Typed::try_parse_from(["import"].into_iter().chain(words.split(' ')))?;
        typed.import.spec("shop".to_owned())
    }

    #[test]
    fn image_is_called_like_its_file() {
        assert_eq!(spec("images/debian-13.1.qcow2").unwrap().name, "debian-13.1");
        assert_eq!(spec("alpine.raw.xz").unwrap().name, "alpine");
        assert_eq!(spec("debian.qcow2 --name debian").unwrap().name, "debian");
        assert_eq!(spec("- --name alpine").unwrap().name, "alpine");
        assert!(spec("-").unwrap_err().to_string().contains("--name NAME"));
    }

    #[test]
    fn file_with_an_initrd_is_a_kernel() {
        let format = |words: &str| spec(words).unwrap().format();
        assert_eq!(format("vmlinuz"), ImageFormat::Unspecified);
        assert_eq!(format("vmlinuz --initrd initrd.img"), ImageFormat::Kernel);
        assert_eq!(format("disk.img --format raw"), ImageFormat::Raw);
        assert_eq!(
            spec("vmlinuz --kernel-arguments console=ttyS0").unwrap().kernel_arguments,
            "console=ttyS0"
        );
    }

    #[tokio::test]
    async fn all_of_a_file_is_sent_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: usize| {
            let path = folder.path().join(name);
            std::fs::write(&path, vec![b'x'; bytes]).unwrap();
            path
        };
        let bytes = usize::try_from(PIECE_BYTES).unwrap();
        let (kernel, initrd) = (write("kernel", bytes + 1), write("initrd", 3));
        let mut sources = [Source::open(&kernel).await.unwrap(), Source::open(&initrd).await.unwrap()];
        let (sender, mut receiver) = mpsc::channel(8);
        send(ImageSpec::default(), &mut sources, &sender, &Progress::new(None)).await.unwrap();
        drop(sender);
        let mut sent = Vec::new();
        while let Some(step) = receiver.recv().await {
            sent.push(match step {
                Step::Spec(_) => "spec".to_owned(),
                Step::Data(data) => data.len().to_string(),
                Step::BeginsInitrd(_) => "initrd".to_owned(),
            });
        }
        assert_eq!(sent, ["spec", "1048576", "1", "initrd", "3"]);
    }
}
