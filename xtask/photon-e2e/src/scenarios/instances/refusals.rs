//! What cannot be is refused with one message that says why, and nothing is left of it: no port, no room that is taken, no data.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use plasmavmc_proto::v1::{
    CreateInstanceRequest, CreateVolumeRequest, DeleteImageRequest, DeleteVolumeRequest, ImageFormat,
    ImageSpec, InterfaceSpec, LimitProjectRequest, ListVolumesRequest, create_instance_request::Source,
};
use tonic::Code;

use super::{
    Run,
    api::{Api, refused},
    leaks::{cleared, ensure_has_no_files, ensure_nothing_is_known, ports},
    say,
    single_node::SingleNode,
};
use crate::{cloud::Layout, isolated::Isolated, process::output, wait::wait_for};

const IMAGE: &str = "empty";
const DISK_BYTES: u64 = 1 << 20;
/// More than any machine has.
const MEMORY_MIB: u32 = 1 << 20;
/// How much the disks of the project may have together.
const QUOTA_GIB: u64 = 4;
/// How long it may take until every process knows of a token.
const KNOWN_AT_MOST: Duration = Duration::from_secs(10);
/// Where a head of QCOW2 says what has to be understood, and how many entries its first table has.
const FEATURES: usize = 78;
const TABLE_ENTRIES: usize = 36;
/// A disk of VMware's whose data is in a file of the machine that reads it.
const EXTENT: &str = "# Disk DescriptorFile\nversion=1\nCID=fffffffe\nparentCID=ffffffff\n\
    createType=\"monolithicFlat\"\n\nRW 1 FLAT \"/etc/hostname\" 0\n";

pub(in crate::scenarios) async fn what_cannot_be_is_refused_and_leaves_nothing(run: Run) -> Result<()> {
    Isolated::start(move || refuse(run.folder)).outcome().await
}

async fn refuse(folder: PathBuf) -> Result<()> {
    let alone = SingleNode::start(&folder, Layout::default()).await?;
    let (cloud, api) = (&alone.cloud, alone.api()?);
    let images = images_that_lie(&folder, &api).await?;
    let raw = folder.join("empty.raw");
    let spec = ImageSpec { name: IMAGE.to_owned(), is_public: true, ..raw_image() };
    let image = api.import(spec, &[&raw]).await??.into_inner().id;
    cloud.photon(&["net", "create", "office", "--subnet", "10.0.1.0/24"])?;

    let limits = [("volume_gib".to_owned(), QUOTA_GIB)].into();
    let limit = LimitProjectRequest { limits, ..LimitProjectRequest::default() };
    api.projects().limit_project(limit).await?;
    let taken = CreateInstanceRequest { stays_off: true, ..instance("taken") };
    api.done(api.instances().create_instance(taken).await).await?;
    let requests = impossible();
    let count = requests.len();
    for (what, request, code, why) in requests {
        let message = refused(what, api.instances().create_instance(request).await, code)?;
        ensure!(message.contains(why), "{what} was refused, but {why:?} is not in the message: {message}");
    }
    api.delete("taken").await?;
    let strangers = others_have_theirs(&alone, &api, &folder).await?;
    api.images().delete_image(DeleteImageRequest { image, ..DeleteImageRequest::default() }).await?;

    cleared(async || ensure_nothing_is_known(cloud, &api).await).await?;
    cleared(async || ensure_has_no_files(&cloud.host_folder(0))).await?;
    let ports = ports(cloud)?;
    ensure!(ports.is_empty(), "ports are left: {ports:?}");
    say(&format!("{images} images, {count} instances and {strangers} belongings of others were refused"));
    Ok(())
}

fn raw_image() -> ImageSpec {
    ImageSpec { format: ImageFormat::Raw.into(), ..ImageSpec::default() }
}

/// One that could be.
fn instance(name: &str) -> CreateInstanceRequest {
    CreateInstanceRequest {
        name: name.to_owned(),
        memory_mib: 64,
        source: Some(Source::Image(IMAGE.to_owned())),
        ..CreateInstanceRequest::default()
    }
}

/// Instances that cannot be, with what is said of them.
fn impossible() -> Vec<(&'static str, CreateInstanceRequest, Code, &'static str)> {
    let nowhere = InterfaceSpec { network: "nowhere".to_owned(), ..InterfaceSpec::default() };
    vec![
        (
            "a disk over its quota",
            CreateInstanceRequest { disk_bytes: (QUOTA_GIB + 1) << 30, ..instance("large") },
            Code::ResourceExhausted,
            "GiB of volumes",
        ),
        ("a name that is taken", instance("taken"), Code::AlreadyExists, "taken"),
        (
            "a network that does not exist",
            CreateInstanceRequest { interfaces: vec![nowhere], ..instance("lost") },
            Code::NotFound,
            "nowhere",
        ),
        (
            "more memory than there is",
            CreateInstanceRequest { memory_mib: MEMORY_MIB, ..instance("huge") },
            Code::ResourceExhausted,
            "node-1",
        ),
        (
            "an image that does not exist",
            CreateInstanceRequest { source: Some(Source::Image("debain".to_owned())), ..instance("new") },
            Code::NotFound,
            "debain",
        ),
    ]
}

/// Brings images that are not what they say, or that would have a machine read files of its own. Returns how many.
async fn images_that_lie(folder: &Path, api: &Api) -> Result<usize> {
    let create = |name: &str, options: &str| {
        let file = folder.join(name);
        let mut create = Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2"]).args(options.split_whitespace()).arg(&file).arg("1M");
        output(&mut create).map(|_| file)
    };
    let damage = |name: &str, place: usize, byte: u8| {
        let file = create(name, "")?;
        let mut data = fs::read(&file)?;
        *data.get_mut(place).context("an image has no head")? = byte;
        fs::write(&file, data)?;
        anyhow::Ok(file)
    };
    let write = |name: &str, data: &[u8]| {
        let file = folder.join(name);
        fs::write(&file, data).map(|()| file)
    };
    let zeros = vec![0; usize::try_from(DISK_BYTES)?];
    let data_file = format!("-o data_file={}/data.raw,data_file_raw=on", folder.display());
    let unsaid = ImageSpec::default;
    let of = |format: ImageFormat| ImageSpec { format: format.into(), ..ImageSpec::default() };
    let images = [
        ("an image on top of another file", create("backed.qcow2", "-b /etc/hostname -F raw")?, unsaid()),
        ("an image whose data is in another file", create("split.qcow2", &data_file)?, unsaid()),
        ("an image of an unknown kind of QCOW2", damage("new.qcow2", FEATURES, 4)?, unsaid()),
        ("an image with an endless table", damage("endless.qcow2", TABLE_ENTRIES, 0x7f)?, unsaid()),
        ("an image that names a file", write("extent.vmdk", EXTENT.as_bytes())?, of(ImageFormat::Vmdk)),
        ("zeros as QCOW2", write("empty.raw", &zeros)?, of(ImageFormat::Qcow2)),
        (
            "data with another digest",
            folder.join("empty.raw"),
            ImageSpec { sha256: "0".repeat(64), ..raw_image() },
        ),
    ];
    let count = images.len();
    for (what, file, spec) in images {
        let spec = ImageSpec { name: "liar".to_owned(), ..spec };
        refused(what, api.import(spec, &[&file]).await?, Code::InvalidArgument)?;
    }
    Ok(count)
}

/// Somebody names what another project has, and is told that it is not there. Returns how many things that are.
async fn others_have_theirs(alone: &SingleNode, api: &Api, folder: &Path) -> Result<usize> {
    let cloud = &alone.cloud;
    for project in ["shop", "lab"] {
        cloud.photon(&["project", "create", project])?;
    }
    cloud.photon(&["net", "create", "shop", "--project", "shop", "--subnet", "10.0.2.0/24"])?;
    let port = ["net", "port", "create", "shop", "--project", "shop", "--name", "till", "--no-wait"];
    let port: serde_json::Value =
        serde_json::from_str(&cloud.photon(&[&["--output", "json"][..], &port].concat())?)?;
    let port = port["id"].as_str().context("a port has no id")?.to_owned();
    let create =
        CreateVolumeRequest { project: "shop".to_owned(), size_bytes: DISK_BYTES, ..Default::default() };
    let volume = api.volumes().create_volume(create).await?.into_inner().id;
    let spec = ImageSpec { project: "shop".to_owned(), name: "secret".to_owned(), ..raw_image() };
    let image = api.import(spec, &[&folder.join("empty.raw")]).await??.into_inner().id;

    let token = cloud.photon(&["token", "create", "chemist", "--project", "lab", "--role", "editor"])?;
    let chemist = Api::of(cloud, token.trim().parse()?)?;
    let counts = async || chemist.volumes().list_volumes(ListVolumesRequest::default()).await.ok();
    wait_for("a new token to count", KNOWN_AT_MOST, counts).await?;
    let own = || CreateInstanceRequest { has_no_interface: true, ..instance("curious") };
    let plugged_in = InterfaceSpec { port, ..InterfaceSpec::default() };
    let requests = [
        (
            "another project's port",
            CreateInstanceRequest { interfaces: vec![plugged_in], has_no_interface: false, ..own() },
        ),
        ("another project's volume", CreateInstanceRequest { volumes: vec![volume.clone()], ..own() }),
        (
            "another project's image",
            CreateInstanceRequest { source: Some(Source::Image(image.clone())), ..own() },
        ),
    ];
    let count = requests.len();
    for (what, request) in requests {
        refused(what, chemist.instances().create_instance(request).await, Code::NotFound)?;
    }
    api.volumes().delete_volume(DeleteVolumeRequest { volume, ..DeleteVolumeRequest::default() }).await?;
    api.images().delete_image(DeleteImageRequest { image, ..DeleteImageRequest::default() }).await?;
    cloud.photon(&["net", "port", "delete", "till", "--project", "shop", "--yes"])?;
    Ok(count)
}
