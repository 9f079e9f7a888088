//! `photon image`: the images that instances are launched from.

pub(crate) mod catalog;
pub(crate) mod import;
mod row;
pub(crate) mod source;

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_runtime::{operator::NonInteractive, output::Output};
use plasmavmc_proto::v1::{
    CaptureImageRequest, DeleteImageRequest, GetImageRequest, Image as ProtoImage, ListImagesRequest,
};

use self::row::ImageRow;
use crate::{
    connect::PlasmaVmc,
    outcome::report,
    question::confirm,
    selection,
    service::{collect_pages, names::Names},
    vm::{Session, check_response, details, parse::ExpectedVersion, transfer},
};

const IMPORT_EXAMPLES: &str = "Examples:
  photon image import debian-13-genericcloud-amd64.qcow2 --name debian
  photon image import alpine.raw.xz
  photon image import https://example.org/alpine.qcow2
  ssh builder cat alpine.qcow2 | photon image import - --name alpine
  photon image import appliance.ova
  photon image import vmlinuz --initrd initrd.img --kernel-arguments console=ttyS0 --name tiny";

/// Subcommands for images.
#[derive(Debug, Args)]
pub(crate) struct Image {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Import an image from a file, a URL or stdin.
    #[command(after_help = IMPORT_EXAMPLES)]
    Import(import::Import),
    /// Create an image from an instance's boot disk. The instance may be running.
    Capture {
        /// Instance name or ID.
        instance: String,
        /// Image name.
        name: String,
        /// Description.
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        description: String,
    },
    /// List and change the images that the cloud downloads by name, such as debian:13.
    #[command(subcommand, after_help = catalog::EXAMPLES)]
    Catalog(catalog::CatalogCommand),
    /// List images, including public ones.
    List,
    /// Show an image.
    Show {
        /// Image name or ID.
        image: String,
    },
    /// Delete an image. Instances created from it keep running. Asks for confirmation on a terminal.
    Delete {
        /// Image name or ID.
        image: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        expected: ExpectedVersion,
    },
}

/// Runs a `photon image` subcommand.
pub(crate) async fn run(image: Image, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let client = PlasmaVmc::connect(context, timeout_s)?;
    let session = Session::new(client, output);
    match image.command {
        Command::Import(args) => import::run(args, &session).await,
        Command::Catalog(command) => catalog::run(command, &session).await,
        Command::List => {
            let mut images = list_images(&session.project, &session).await?;
            // A request that names a project omits the public images of others.
            if selection::is_implicit() {
                let mut public = list_images("", &session).await?;
                public.retain(|image| image.is_public && images.iter().all(|own| own.id != image.id));
                images.extend(public);
            }
            session.print_list(&images.into_iter().map(ImageRow::from).collect::<Vec<_>>()).await
        }
        Command::Show { image } => show(&image, &session).await,
        Command::Capture { instance, name, description } => {
            let error_context = format!("image {name} was not created");
            let request = CaptureImageRequest { project: session.project(), instance, name, description };
            let response = session.client.transfers().capture_image(request).await;
            let image = transfer::wait_for_transfer(response, None, error_context).await?;
            show(&image, &session).await
        }
        Command::Delete { image, yes, expected } => {
            confirm(&format!("This deletes image {image}."), yes, NonInteractive::Done)?;
            let project = session.project();
            let expected_version = expected.version;
            let request = DeleteImageRequest { project, image: image.clone(), expected_version };
            let response = session.client.images().delete_image(session.request(request)).await;
            check_response(response, || format!("image {image} was not deleted"))?;
            Ok(report(&format!("deleted {image}"))?)
        }
    }
}

async fn show(image: &str, session: &Session) -> Result<()> {
    let request = GetImageRequest { project: session.project(), image: image.to_owned() };
    let response = session.client.images().get_image(session.request(request)).await;
    let row = ImageRow::from(check_response(response, || format!("image {image} cannot be shown"))?);
    details::print(&row, &row.details(), session.output)
}

/// Lists a project's images, or all images visible to the caller if `project` is empty.
async fn list_images(project: &str, session: &Session) -> Result<Vec<ProtoImage>> {
    collect_pages(async |page_token| {
        let request = ListImagesRequest { project: project.to_owned(), page_size: 0, page_token };
        let response = session.client.images().list_images(session.request(request)).await;
        let page = check_response(response, || "the images cannot be listed".to_owned())?;
        Ok((page.images, page.next_page_token))
    })
    .await
}

/// Returns image names by ID, including those of public images.
pub(crate) async fn names(session: &Session) -> Result<Names> {
    Ok(list_images("", session).await?.into_iter().map(|image| (image.id, image.name)).collect())
}
