//! Tests of image import and download, using the real QEMU tools.

mod s3;

use std::{
    fs,
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicU8, Ordering},
    },
};

use futures::stream;
use tempfile::TempDir;

use super::*;

/// A node's image store, backed by a fake S3 server.
struct Fixture {
    dir: TempDir,
    images: Images,
    s3_state: Arc<Mutex<s3::S3State>>,
}

impl Fixture {
    fn new() -> Self {
        let (config, s3_state) = s3::serve();
        let dir = tempfile::tempdir().unwrap();
        let images = Images::new(Some(ImagesAccount::new(&config, None)), &dir.path().join("data")).unwrap();
        Self { dir, images, s3_state }
    }

    /// Runs `qemu-img` in the fixture's directory.
    fn qemu_img(&self, arguments: &str) {
        let arguments = arguments.split_whitespace();
        let output = Command::new("qemu-img").args(arguments).current_dir(self.dir.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// Writes `disk.raw`, a 4 MiB disk with data at its start and middle, and returns its contents.
    fn create_disk(&self) -> Vec<u8> {
        let mut disk = vec![0; 4 << 20];
        disk[..4].copy_from_slice(b"boot");
        disk[2 << 20..][..70_000].fill(7);
        fs::write(self.dir.path().join("disk.raw"), &disk).unwrap();
        disk
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.dir.path().join(name)).unwrap()
    }

    async fn import(&self, spec: &ImageSpec, data: &[u8]) -> Result<(Uuid, ImageRecord), ImageError> {
        self.import_chunks(
            spec,
            data.chunks(1 << 20).map(|data| UploadChunk::Data(data.to_vec().into())).collect(),
        )
        .await
    }

    async fn import_chunks(
        &self,
        spec: &ImageSpec,
        chunks: Vec<UploadChunk>,
    ) -> Result<(Uuid, ImageRecord), ImageError> {
        let id = Uuid::now_v7();
        let record = self.images.import(id, spec, stream::iter(chunks.into_iter().map(Ok)), u64::MAX).await?;
        Ok((id, record))
    }
}

fn spec(format: ImageFormat) -> ImageSpec {
    ImageSpec { name: "debian".to_owned(), format: format.into(), ..ImageSpec::default() }
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn all_disk_formats_import_with_same_contents() {
    let fixture = Fixture::new();
    let disk = fixture.create_disk();
    for (format, options, driver) in [
        (ImageFormat::Qcow2, "-O qcow2", "qcow2"),
        (ImageFormat::Vmdk, "-O vmdk", "qcow2"),
        (ImageFormat::Vmdk, "-O vmdk -o subformat=streamOptimized", "qcow2"),
        (ImageFormat::Vhd, "-O vpc -o force_size=on", "qcow2"),
        (ImageFormat::Vhd, "-O vpc -o subformat=fixed,force_size=on", "qcow2"),
        (ImageFormat::Vhdx, "-O vhdx", "qcow2"),
        (ImageFormat::Vdi, "-O vdi", "qcow2"),
        (ImageFormat::Raw, "-O raw", "raw"),
    ] {
        fixture.qemu_img(&format!("convert -f raw {options} disk.raw image"));
        let (id, record) = fixture.import(&spec(format), &fixture.read("image")).await.unwrap();
        assert_eq!(record.disk_bytes, disk.len() as u64, "{options}");
        let undeclared =
            fixture.import(&spec(ImageFormat::Unspecified), &fixture.read("image")).await.unwrap().1;
        assert_eq!((undeclared.format, undeclared.sha256), (record.format, record.sha256.clone()));
        let cached = fixture.images.ensure_cached(id, &record, &|_| {}).await.unwrap().disk.unwrap();
        fixture.qemu_img(&format!("compare -f raw -F {driver} disk.raw {}", cached.display()));
    }
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn invalid_images_are_rejected_without_leftovers() {
    let fixture = Fixture::new();
    fixture.create_disk();
    fixture.qemu_img("create -q -f raw other.raw 1M");
    fixture.qemu_img("create -q -f qcow2 -b other.raw -F raw backed");
    fixture.qemu_img("create -q -f qcow2 -o data_file=data.raw split 1M");
    fixture.qemu_img("create -q -f vmdk other.vmdk 1M");
    fixture.qemu_img("create -q -f vmdk -b other.vmdk -F vmdk parent");
    fixture.qemu_img("create -q -f vmdk -o subformat=monolithicFlat flat.vmdk 1M");
    let mut broken = {
        fixture.qemu_img("convert -f raw -O qcow2 disk.raw whole");
        fixture.read("whole")
    };
    // Point the first L1 entry far beyond the end of the file.
    let l1_offset = usize::try_from(u64::from_be_bytes(broken[40..48].try_into().unwrap())).unwrap();
    broken[l1_offset..l1_offset + 8].copy_from_slice(&(1_u64 << 63 | 1 << 40).to_be_bytes());
    let wrong_digest = ImageSpec { sha256: "0".repeat(64), ..spec(ImageFormat::Raw) };
    let short_digest = ImageSpec { sha256: "abc".to_owned(), ..spec(ImageFormat::Raw) };
    let undeclared = spec(ImageFormat::Unspecified);
    for (spec, data, expected) in [
        (&undeclared, fixture.read("backed"), "has a backing file, \"other.raw\""),
        (&undeclared, fixture.read("split"), "stores its data in external files"),
        (&undeclared, fixture.read("parent"), "has a backing file, \"other.vmdk\""),
        (&undeclared, fixture.read("flat.vmdk"), "stores its data in external files"),
        (&undeclared, broken, "is damaged"),
        (&undeclared, Vec::new(), "is empty"),
        (&wrong_digest, vec![1; 512], "but 0000"),
        (&short_digest, vec![1; 512], "64 hexadecimal digits"),
        (&spec(ImageFormat::Qcow2), vec![1; 512], "looks like a raw disk, but qcow2 was given"),
    ] {
        let error = fixture.import(spec, &data).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(error.code(), Code::InvalidArgument);
    }
    let s3_state = fixture.s3_state.lock().unwrap();
    assert!(s3_state.objects.is_empty() && s3_state.parts.is_empty(), "{s3_state:?}");
    let remaining = fs::read_dir(fixture.dir.path().join("data")).unwrap();
    assert_eq!(remaining.map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>(), ["images"]);
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn compressed_image_is_unpacked_and_keeps_upload_digest() {
    let fixture = Fixture::new();
    let disk = fixture.create_disk();
    for program in ["gzip", "xz", "zstd"] {
        let mut compress = Command::new(program);
        let compressed = compress.arg("-c").arg(fixture.dir.path().join("disk.raw")).output().unwrap().stdout;
        fs::write(fixture.dir.path().join("packed"), &compressed).unwrap();
        let (_, sha256) =
            writer::digest(&fs::File::open(fixture.dir.path().join("packed")).unwrap()).unwrap();
        let with_digest = ImageSpec { sha256: sha256.to_uppercase(), ..spec(ImageFormat::Raw) };
        let (id, record) = fixture.import(&with_digest, &compressed).await.unwrap();
        assert_eq!((record.sha256, record.disk_bytes), (sha256, disk.len() as u64));
        assert!(
            fixture.s3_state.lock().unwrap().objects[&format!("/plasmavmc/{id}/disk")] == disk,
            "{program}"
        );
        let truncated = fixture.import(&spec(ImageFormat::Raw), &compressed[..compressed.len() / 2]).await;
        assert_eq!(truncated.unwrap_err().code(), Code::InvalidArgument, "{program}");
    }
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn kernel_is_imported_with_initrd() {
    let fixture = Fixture::new();
    let mut kernel = vec![0; 1024];
    kernel[0x202..0x206].copy_from_slice(b"HdrS");
    let chunks = || {
        vec![UploadChunk::Data(kernel.clone().into()), UploadChunk::Initrd, UploadChunk::Data("init".into())]
    };
    let (id, record) = fixture.import_chunks(&spec(ImageFormat::Kernel), chunks()).await.unwrap();
    assert_eq!((record.format, record.disk_bytes, record.stored_bytes), (Format::Kernel, 0, 1028));
    let cached = fixture.images.ensure_cached(id, &record, &|_| {}).await.unwrap();
    assert_eq!(fs::read(cached.kernel.unwrap()).unwrap(), kernel);
    assert_eq!(fs::read(cached.initrd.unwrap()).unwrap(), b"init");
    assert_eq!(cached.disk, None);
    let error = fixture.import_chunks(&spec(ImageFormat::Raw), chunks()).await.unwrap_err();
    assert!(error.to_string().contains("initrd"), "{error}");
    fixture.images.delete(id).await.unwrap();
    assert!(fixture.s3_state.lock().unwrap().objects.is_empty());
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn download_is_shared_and_repeated_after_corruption() {
    let fixture = Fixture::new();
    let disk = fixture.create_disk();
    let (id, record) = fixture.import(&spec(ImageFormat::Raw), &disk).await.unwrap();
    // An interrupted download resumes instead of restarting.
    fixture.s3_state.lock().unwrap().truncate_after = Some(3 << 20);
    let percent = AtomicU8::new(0);
    let progress = |current| {
        percent.fetch_max(current, Ordering::Relaxed);
    };
    let fetch = || fixture.images.ensure_cached(id, &record, &progress);
    let (first, second) = tokio::join!(fetch(), fetch());
    let path = first.unwrap().disk.unwrap();
    assert_eq!(second.unwrap().disk.as_ref(), Some(&path));
    assert!(fs::read(&path).unwrap() == disk);
    assert_eq!(fixture.s3_state.lock().unwrap().reads, 2);
    assert!(percent.load(Ordering::Relaxed) > 0);

    // An intact cached file needs no object storage, but a corrupt one does.
    let objects = std::mem::take(&mut fixture.s3_state.lock().unwrap().objects);
    fetch().await.unwrap();
    fs::remove_file(&path).unwrap();
    fs::write(&path, [&disk[1..], b"1"].concat()).unwrap();
    let error = fetch().await.unwrap_err();
    assert!(error.is_permanent(), "{error:?}");
    fixture.s3_state.lock().unwrap().objects = objects;
    fetch().await.unwrap();
    assert!(fs::read(&path).unwrap() == disk);
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn unpacking_stops_at_the_quota() {
    let fixture = Fixture::new();
    fixture.create_disk();
    let spec = spec(ImageFormat::Unspecified);
    for program in ["gzip", "xz", "zstd", "tar"] {
        let mut compress = Command::new(program);
        compress.args(["-c", "disk.raw"]).current_dir(fixture.dir.path());
        let chunks = stream::iter([Ok(UploadChunk::Data(compress.output().unwrap().stdout.into()))]);

        let result = fixture.images.import(Uuid::now_v7(), &spec, chunks, 1 << 20).await;

        assert!(matches!(result, Err(ImageError::OverQuota)), "{program}: {result:?}");
    }
}
