//! `photon image import`: uploads an image to PlasmaVMC.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use futures::stream;
use photon_records::declarations::v1::Declaration;
use photon_runtime::output::remark;
use plasmavmc_proto::v1::{
    Image, ImageFormat, ImageSpec, ImportImageRequest, images_client::ImagesClient,
    import_image_request::Step,
};
use tokio::sync::mpsc;
use tonic::Request;

use super::{
    row::ImageRow,
    source::{self, STDIN, Source},
};
use crate::{
    connect::AuthChannel,
    failure::Misuse,
    storage::Progress,
    vm::{Session, check_response, parse},
};

const READ_AHEAD_CHUNKS: usize = 4;
/// Extensions of the compression formats that PlasmaVMC decompresses.
const COMPRESSED_EXTENSIONS: [&str; 4] = ["bz2", "gz", "xz", "zst"];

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
pub(crate) enum Format {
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
    pub(crate) fn to_proto(self) -> i32 {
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
            None => default_name(&self.file)?,
        };
        let format = self.format.or_else(|| self.initrd.is_some().then_some(Format::Kernel));
        Ok(ImageSpec {
            project,
            name,
            description: self.description.clone(),
            format: format.map(Format::to_proto).unwrap_or_default(),
            sha256: self.sha256.to_ascii_lowercase(),
            is_public: self.public,
            member: self.member.clone().unwrap_or_default(),
            memory_mib_min: self.memory.unwrap_or_default(),
            kernel_arguments: self.kernel_arguments.clone(),
            tags: parse::tags(self.tags.clone()),
        })
    }
}

/// Derives the default image name from a file name or URL.
fn default_name(file: &Path) -> Result<String> {
    let file = source::url(file).and_then(|url| url.split(['?', '#']).next()).map_or(file, Path::new);
    let is_compressed = file
        .extension()
        .is_some_and(|extension| COMPRESSED_EXTENSIONS.iter().any(|known| extension == *known));
    let inner_file = if is_compressed { file.file_stem().map(Path::new) } else { None };
    let name = inner_file.unwrap_or(file).file_stem().unwrap_or_default().to_string_lossy().into_owned();
    if file.as_os_str() == STDIN || name.is_empty() {
        let message = "an image from stdin needs a name: photon image import - --name NAME";
        return Err(Misuse(message.to_owned()).into());
    }
    Ok(name)
}

/// Imports an image and prints it.
pub(super) async fn run(args: Import, session: &Session) -> Result<()> {
    let spec = args.spec(session.project())?;
    let paths: Vec<&Path> = [args.file.as_path()].into_iter().chain(args.initrd.as_deref()).collect();
    let image = upload(spec, &paths, session.client.images(), None).await?;
    let row = ImageRow::from(image);
    session.output.row(&row)?;
    remark(&format!("To launch an instance from it: {}", session.command(&["launch", &row.display_name()])));
    Ok(())
}

/// Imports an image, or a kernel and its initrd, and shows the progress.
pub(crate) async fn upload(
    spec: ImageSpec,
    paths: &[&Path],
    images: ImagesClient<AuthChannel>,
    declaration: Option<&Declaration>,
) -> Result<Image> {
    let mut sources = Vec::new();
    for path in paths {
        sources.push(Source::open(path).await?);
    }
    let progress = Progress::new(sources.iter().map(|source| source.bytes).sum());
    progress.display_during(import(spec, &mut sources, &progress, images, declaration)).await
}

async fn import(
    spec: ImageSpec,
    sources: &mut [Source],
    progress: &Progress,
    mut images: ImagesClient<AuthChannel>,
    declaration: Option<&Declaration>,
) -> Result<Image> {
    let error_context = format!("image {} was not imported", spec.name);
    let (sender, receiver) = mpsc::channel(READ_AHEAD_CHUNKS);
    let next = |mut steps: mpsc::Receiver<Step>| async move {
        let step = Some(steps.recv().await?);
        Some((ImportImageRequest { step }, steps))
    };
    // No timeout: the duration depends on the image size.
    let mut request = Request::new(stream::unfold(receiver, next));
    if let Some(declaration) = declaration {
        declaration.attach(&mut request);
    }
    let mut call = Box::pin(images.import_image(request));
    let response = tokio::select! {
        response = &mut call => response,
        send_result = send(spec, sources, &sender, progress) => {
            // On a read error, cancel the RPC. The server would treat a clean end of stream as the end of the
            // image.
            send_result?;
            drop(sender);
            progress.set_message("are being checked and stored".to_owned());
            call.await
        }
    };
    check_response(response, || error_context)
}

/// Sends the spec, the image data and then the initrd, if any.
async fn send(
    spec: ImageSpec,
    sources: &mut [Source],
    sender: &mpsc::Sender<Step>,
    progress: &Progress,
) -> Result<()> {
    let mut header = Step::Spec(spec);
    for source in sources {
        if sender.send(header).await.is_err() {
            return Ok(());
        }
        source.send(sender, Step::Data, progress).await?;
        header = Step::BeginsInitrd(true);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::image::source::CHUNK_BYTES;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        import: Import,
    }

    fn spec(args: &str) -> Result<ImageSpec> {
        let cli = TestCli::try_parse_from(["import"].into_iter().chain(args.split(' ')))?;
        cli.import.spec("shop".to_owned())
    }

    #[test]
    fn name_defaults_to_file_stem() {
        assert_eq!(spec("images/debian-13.1.qcow2").unwrap().name, "debian-13.1");
        assert_eq!(spec("alpine.raw.xz").unwrap().name, "alpine");
        assert_eq!(spec("debian.qcow2 --name debian").unwrap().name, "debian");
        assert_eq!(spec("- --name alpine").unwrap().name, "alpine");
        assert!(spec("-").unwrap_err().to_string().contains("--name NAME"));
    }

    #[test]
    fn initrd_implies_kernel_format() {
        let format = |args: &str| spec(args).unwrap().format();
        assert_eq!(format("vmlinuz"), ImageFormat::Unspecified);
        assert_eq!(format("vmlinuz --initrd initrd.img"), ImageFormat::Kernel);
        assert_eq!(format("disk.img --format raw"), ImageFormat::Raw);
        assert_eq!(
            spec("vmlinuz --kernel-arguments console=ttyS0").unwrap().kernel_arguments,
            "console=ttyS0"
        );
    }

    #[tokio::test]
    async fn sends_all_chunks_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: usize| {
            let path = dir.path().join(name);
            std::fs::write(&path, vec![b'x'; bytes]).unwrap();
            path
        };
        let bytes = usize::try_from(CHUNK_BYTES).unwrap();
        let kernel = write("kernel", bytes + 1);
        let initrd = write("initrd", 3);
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
