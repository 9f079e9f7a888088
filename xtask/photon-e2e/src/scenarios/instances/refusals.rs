//! Invalid requests must be rejected with a clear message, and must leak no ports, reservations or data.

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
    api::{Api, expect_status},
    leaks::{ensure_has_no_files, ensure_no_resources, ports, wait_for_cleanup},
    print_note,
    single_node::SingleNode,
};
use crate::{cloud::Layout, isolated::Isolated, process::output, wait::wait_for};

const IMAGE: &str = "empty";
const DISK_BYTES: u64 = 1 << 20;
/// More memory than any node has.
const MEMORY_MIB: u32 = 1 << 20;
/// The project's quota for the total size of its volumes.
const QUOTA_GIB: u64 = 4;
/// The time allowed for a new token to reach every process.
const TOKEN_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Offsets into the QCOW2 header's `incompatible_features` and `l1_size` fields.
const FEATURES_OFFSET: usize = 78;
const L1_SIZE_OFFSET: usize = 36;
/// A VMDK descriptor whose extent is a file on the importing host.
const HOST_FILE_VMDK: &str = "# Disk DescriptorFile\nversion=1\nCID=fffffffe\nparentCID=ffffffff\n\
    createType=\"monolithicFlat\"\n\nRW 1 FLAT \"/etc/hostname\" 0\n";

pub(in crate::scenarios) async fn invalid_instance_requests_leak_nothing(run: Run) -> Result<()> {
    Isolated::start(move || check_rejections(run.dir)).outcome().await
}

async fn check_rejections(dir: PathBuf) -> Result<()> {
    let node = SingleNode::start(&dir, Layout::default()).await?;
    let cloud = &node.cloud;
    let api = node.api()?;
    let images = check_bad_images(&dir, &api).await?;
    let raw = dir.join("empty.raw");
    let spec = ImageSpec { name: IMAGE.to_owned(), is_public: true, ..raw_image() };
    let image = api.import(spec, &[&raw]).await??.into_inner().id;
    cloud.photon(&["net", "create", "office", "--subnet", "10.0.1.0/24"])?;

    let limits = [("volume_gib".to_owned(), QUOTA_GIB)].into();
    let limit = LimitProjectRequest { limits, ..LimitProjectRequest::default() };
    api.projects().limit_project(limit).await?;
    let existing = CreateInstanceRequest { stays_off: true, ..valid_request("taken") };
    api.wait_for_operation(api.instances().create_instance(existing).await).await?;
    let requests = invalid_requests();
    let count = requests.len();
    for (description, request, code, expected) in requests {
        let message = expect_status(description, api.instances().create_instance(request).await, code)?;
        ensure!(
            message.contains(expected),
            "{description} was refused, but {expected:?} is not in the message: {message}"
        );
    }
    api.delete("taken").await?;
    let references = check_cross_project_references(&node, &api, &dir).await?;
    api.images().delete_image(DeleteImageRequest { image, ..DeleteImageRequest::default() }).await?;

    wait_for_cleanup(async || ensure_no_resources(cloud, &api).await).await?;
    wait_for_cleanup(async || ensure_has_no_files(&cloud.host_dir(0))).await?;
    let ports = ports(cloud)?;
    ensure!(ports.is_empty(), "ports are left: {ports:?}");
    print_note(&format!(
        "{images} images, {count} instances and {references} cross-project references were rejected"
    ));
    Ok(())
}

fn raw_image() -> ImageSpec {
    ImageSpec { format: ImageFormat::Raw.into(), ..ImageSpec::default() }
}

fn valid_request(name: &str) -> CreateInstanceRequest {
    CreateInstanceRequest {
        name: name.to_owned(),
        memory_mib: 64,
        source: Some(Source::Image(IMAGE.to_owned())),
        ..CreateInstanceRequest::default()
    }
}

/// Returns invalid requests, each with a description, the expected code and part of the expected message.
fn invalid_requests() -> Vec<(&'static str, CreateInstanceRequest, Code, &'static str)> {
    let nowhere = InterfaceSpec { network: "nowhere".to_owned(), ..InterfaceSpec::default() };
    vec![
        (
            "a disk over its quota",
            CreateInstanceRequest { disk_bytes: (QUOTA_GIB + 1) << 30, ..valid_request("large") },
            Code::ResourceExhausted,
            "GiB of volumes",
        ),
        ("a name that is taken", valid_request("taken"), Code::AlreadyExists, "taken"),
        (
            "a network that does not exist",
            CreateInstanceRequest { interfaces: vec![nowhere], ..valid_request("lost") },
            Code::NotFound,
            "nowhere",
        ),
        (
            "more memory than any node has",
            CreateInstanceRequest { memory_mib: MEMORY_MIB, ..valid_request("huge") },
            Code::ResourceExhausted,
            "node-1",
        ),
        (
            "an image that does not exist",
            CreateInstanceRequest {
                source: Some(Source::Image("debain".to_owned())),
                ..valid_request("new")
            },
            Code::NotFound,
            "debain",
        ),
    ]
}

/// Imports images that are malformed or that refer to host files, and expects each to be rejected. Returns
/// the number of cases.
async fn check_bad_images(dir: &Path, api: &Api) -> Result<usize> {
    let create = |name: &str, options: &str| {
        let file = dir.join(name);
        let mut create = Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2"]).args(options.split_whitespace()).arg(&file).arg("1M");
        output(&mut create).map(|_| file)
    };
    let damage = |name: &str, offset: usize, byte: u8| {
        let file = create(name, "")?;
        let mut data = fs::read(&file)?;
        *data.get_mut(offset).context("the image header is truncated")? = byte;
        fs::write(&file, data)?;
        anyhow::Ok(file)
    };
    let write = |name: &str, data: &[u8]| {
        let file = dir.join(name);
        fs::write(&file, data).map(|()| file)
    };
    let zeros = vec![0; usize::try_from(DISK_BYTES)?];
    let data_file = format!("-o data_file={}/data.raw,data_file_raw=on", dir.display());
    let autodetect = ImageSpec::default;
    let with_format = |format: ImageFormat| ImageSpec { format: format.into(), ..ImageSpec::default() };
    let images = [
        ("an image with a backing file", create("backed.qcow2", "-b /etc/hostname -F raw")?, autodetect()),
        ("an image whose data is in another file", create("split.qcow2", &data_file)?, autodetect()),
        ("an image with an unknown QCOW2 feature", damage("new.qcow2", FEATURES_OFFSET, 4)?, autodetect()),
        ("an image with a huge L1 table", damage("endless.qcow2", L1_SIZE_OFFSET, 0x7f)?, autodetect()),
        (
            "an image that names a file",
            write("extent.vmdk", HOST_FILE_VMDK.as_bytes())?,
            with_format(ImageFormat::Vmdk),
        ),
        ("zeros as QCOW2", write("empty.raw", &zeros)?, with_format(ImageFormat::Qcow2)),
        (
            "data with the wrong digest",
            dir.join("empty.raw"),
            ImageSpec { sha256: "0".repeat(64), ..raw_image() },
        ),
    ];
    let count = images.len();
    for (description, file, spec) in images {
        let spec = ImageSpec { name: "liar".to_owned(), ..spec };
        expect_status(description, api.import(spec, &[&file]).await?, Code::InvalidArgument)?;
    }
    Ok(count)
}

/// Checks that references to another project's resources fail with `NotFound`. Returns the number of cases.
async fn check_cross_project_references(node: &SingleNode, api: &Api, dir: &Path) -> Result<usize> {
    let cloud = &node.cloud;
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
    let image = api.import(spec, &[&dir.join("empty.raw")]).await??.into_inner().id;

    let token = cloud.photon(&["token", "create", "chemist", "--project", "lab", "--role", "editor"])?;
    let lab_api = Api::with_token(cloud, token.trim().parse()?)?;
    let is_accepted = async || lab_api.volumes().list_volumes(ListVolumesRequest::default()).await.ok();
    wait_for("a new token to be accepted", TOKEN_PROPAGATION_TIMEOUT, is_accepted).await?;
    let base_request = || CreateInstanceRequest { has_no_interface: true, ..valid_request("curious") };
    let interface = InterfaceSpec { port, ..InterfaceSpec::default() };
    let requests = [
        (
            "another project's port",
            CreateInstanceRequest { interfaces: vec![interface], has_no_interface: false, ..base_request() },
        ),
        (
            "another project's volume",
            CreateInstanceRequest { volumes: vec![volume.clone()], ..base_request() },
        ),
        (
            "another project's image",
            CreateInstanceRequest { source: Some(Source::Image(image.clone())), ..base_request() },
        ),
    ];
    let count = requests.len();
    for (description, request) in requests {
        expect_status(description, lab_api.instances().create_instance(request).await, Code::NotFound)?;
    }
    api.volumes().delete_volume(DeleteVolumeRequest { volume, ..DeleteVolumeRequest::default() }).await?;
    api.images().delete_image(DeleteImageRequest { image, ..DeleteImageRequest::default() }).await?;
    cloud.photon(&["net", "port", "delete", "till", "--project", "shop", "--yes"])?;
    Ok(count)
}
