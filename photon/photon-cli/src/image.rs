//! `photon image`: what instances of `photon vm` are made of.

mod import;
mod row;
mod source;

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_runtime::{
    operator::{Alone, confirm},
    output::Output,
};
use plasmavmc_proto::v1::{
    CaptureImageRequest, DeleteImageRequest, GetImageRequest, Image as Found, ListImagesRequest,
};

use self::row::ImageRow;
use crate::{
    connect::PlasmaVmc,
    outcome::report,
    service::{Owner, all, names::Names},
    vm::{Session, answer, details, parse::Expected, transfer},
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
    #[command(flatten)]
    owner: Owner,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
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
        expected: Expected,
    },
}

/// Carries out a verb on images.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(crate) async fn run(image: Image, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let client = PlasmaVmc::connect(context, timeout_s)?;
    let session = Session { client, project: image.owner.project, output };
    match image.verb {
        Verb::Import(wanted) => import::run(wanted, &session).await,
        Verb::List => {
            let images = all_of(&session.project, &session).await?.into_iter();
            Ok(output.rows(&images.map(ImageRow::from).collect::<Vec<_>>())?)
        }
        Verb::Show { image } => show(&image, &session).await,
        Verb::Capture { instance, name, description } => {
            let failed = format!("image {name} was not made");
            let request = CaptureImageRequest { project: session.project(), instance, name, description };
            show(
                &transfer::follow(session.client.transfers().capture_image(request).await, None, failed)
                    .await?,
                &session,
            )
            .await
        }
        Verb::Delete { image, yes, expected } => {
            confirm(&format!("This deletes image {image}."), yes, Alone::Done)?;
            let (project, expected_version) = (session.project(), expected.version);
            let request = DeleteImageRequest { project, image: image.clone(), expected_version };
            let deleted = session.client.images().delete_image(session.request(request)).await;
            answer(deleted, || format!("image {image} was not deleted"))?;
            Ok(report(&format!("deleted {image}"))?)
        }
    }
}

async fn show(image: &str, session: &Session) -> Result<()> {
    let request = GetImageRequest { project: session.project(), image: image.to_owned() };
    let found = session.client.images().get_image(session.request(request)).await;
    let row = ImageRow::from(answer(found, || format!("image {image} cannot be shown"))?);
    details::print(&row, &row.facts(), session.output)
}

/// The images of a project; all that the caller may know of, if none is named.
async fn all_of(project: &str, session: &Session) -> Result<Vec<Found>> {
    all(async |page_token| {
        let request = ListImagesRequest { project: project.to_owned(), page_size: 0, page_token };
        let listed = session.client.images().list_images(session.request(request)).await;
        let page = answer(listed, || "the images cannot be listed".to_owned())?;
        Ok((page.images, page.next_page_token))
    })
    .await
}

/// What the images are called, those that are for all projects too.
///
/// # Errors
/// The call's status.
pub(crate) async fn names(session: &Session) -> Result<Names> {
    Ok(all_of("", session).await?.into_iter().map(|image| (image.id, image.name)).collect())
}
