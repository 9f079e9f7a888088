//! Images on their way: into object storage, and from there to a machine's disk. The tools of QEMU are the real ones.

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

/// A machine, and the object storage that it uses.
struct Machine {
    folder: TempDir,
    images: Images,
    kept: Arc<Mutex<s3::Kept>>,
}

impl Machine {
    fn new() -> Self {
        let (config, kept) = s3::serve();
        let folder = tempfile::tempdir().unwrap();
        let images = Images::new(Some(&config), &folder.path().join("data")).unwrap();
        Self { folder, images, kept }
    }

    /// Has QEMU make an image.
    fn tool(&self, arguments: &str) {
        let arguments = arguments.split_whitespace();
        let made = Command::new("qemu-img").args(arguments).current_dir(self.folder.path()).output().unwrap();
        assert!(made.status.success(), "{made:?}");
    }

    /// A disk of 4 MiB with something at its beginning and in its middle.
    fn disk(&self) -> Vec<u8> {
        let mut disk = vec![0; 4 << 20];
        disk[..4].copy_from_slice(b"boot");
        disk[2 << 20..][..70_000].fill(7);
        fs::write(self.folder.path().join("disk.raw"), &disk).unwrap();
        disk
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.folder.path().join(name)).unwrap()
    }

    async fn import(&self, spec: &ImageSpec, data: &[u8]) -> Result<(Uuid, ImageRecord), ImageError> {
        self.import_pieces(spec, data.chunks(1 << 20).map(|data| Piece::Data(data.to_vec().into())).collect())
            .await
    }

    async fn import_pieces(
        &self,
        spec: &ImageSpec,
        pieces: Vec<Piece>,
    ) -> Result<(Uuid, ImageRecord), ImageError> {
        let id = Uuid::now_v7();
        let record = self.images.import(id, spec, stream::iter(pieces.into_iter().map(Ok)), u64::MAX).await?;
        Ok((id, record))
    }
}

fn spec(format: ImageFormat) -> ImageSpec {
    ImageSpec { name: "debian".to_owned(), format: format.into(), ..ImageSpec::default() }
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn disks_of_all_formats_become_what_every_machine_starts_from() {
    let machine = Machine::new();
    let disk = machine.disk();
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
        machine.tool(&format!("convert -f raw {options} disk.raw image"));
        let (id, record) = machine.import(&spec(format), &machine.read("image")).await.unwrap();
        assert_eq!(record.disk_bytes, disk.len() as u64, "{options}");
        let unnamed =
            machine.import(&spec(ImageFormat::Unspecified), &machine.read("image")).await.unwrap().1;
        assert_eq!((unnamed.format, unnamed.sha256), (record.format, record.sha256.clone()));
        let copy = machine.images.ready(id, &record, &|_| {}).await.unwrap().disk.unwrap();
        machine.tool(&format!("compare -f raw -F {driver} disk.raw {}", copy.display()));
    }
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn images_that_lie_leave_nothing() {
    let machine = Machine::new();
    machine.disk();
    machine.tool("create -q -f raw other.raw 1M");
    machine.tool("create -q -f qcow2 -b other.raw -F raw backed");
    machine.tool("create -q -f qcow2 -o data_file=data.raw split 1M");
    machine.tool("create -q -f vmdk other.vmdk 1M");
    machine.tool("create -q -f vmdk -b other.vmdk -F vmdk parent");
    machine.tool("create -q -f vmdk -o subformat=monolithicFlat flat.vmdk 1M");
    let mut broken = {
        machine.tool("convert -f raw -O qcow2 disk.raw whole");
        machine.read("whole")
    };
    // The table behind the first one is said to be far behind the end of the file.
    let at = usize::try_from(u64::from_be_bytes(broken[40..48].try_into().unwrap())).unwrap();
    broken[at..at + 8].copy_from_slice(&(1_u64 << 63 | 1 << 40).to_be_bytes());
    let wrong = ImageSpec { sha256: "0".repeat(64), ..spec(ImageFormat::Raw) };
    let short = ImageSpec { sha256: "abc".to_owned(), ..spec(ImageFormat::Raw) };
    let unnamed = spec(ImageFormat::Unspecified);
    for (spec, data, why) in [
        (&unnamed, machine.read("backed"), "has a backing file, \"other.raw\""),
        (&unnamed, machine.read("split"), "only names the files"),
        (&unnamed, machine.read("parent"), "has a backing file, \"other.vmdk\""),
        (&unnamed, machine.read("flat.vmdk"), "only names the files"),
        (&unnamed, broken, "is damaged"),
        (&unnamed, Vec::new(), "is empty"),
        (&wrong, vec![1; 512], "and 0000"),
        (&short, vec![1; 512], "64 hexadecimal digits"),
        (&spec(ImageFormat::Qcow2), vec![1; 512], "looks like a raw disk, but qcow2 was given"),
    ] {
        let refused = machine.import(spec, &data).await.unwrap_err();
        assert!(refused.to_string().contains(why), "{refused}");
        assert_eq!(refused.code(), Code::InvalidArgument);
    }
    let kept = machine.kept.lock().unwrap();
    assert!(kept.objects.is_empty() && kept.parts.is_empty(), "{kept:?}");
    let left = fs::read_dir(machine.folder.path().join("data")).unwrap();
    assert_eq!(left.map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>(), ["images"]);
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn compressed_images_are_unpacked_and_have_the_digest_of_what_was_sent() {
    let machine = Machine::new();
    let disk = machine.disk();
    for program in ["gzip", "xz", "zstd"] {
        let mut pack = Command::new(program);
        let packed = pack.arg("-c").arg(machine.folder.path().join("disk.raw")).output().unwrap().stdout;
        fs::write(machine.folder.path().join("packed"), &packed).unwrap();
        let (_, sha256) =
            writer::digest(&fs::File::open(machine.folder.path().join("packed")).unwrap()).unwrap();
        let named = ImageSpec { sha256: sha256.to_uppercase(), ..spec(ImageFormat::Raw) };
        let (id, record) = machine.import(&named, &packed).await.unwrap();
        assert_eq!((record.sha256, record.disk_bytes), (sha256, disk.len() as u64));
        assert!(machine.kept.lock().unwrap().objects[&format!("/plasmavmc/{id}/disk")] == disk, "{program}");
        let cut = machine.import(&spec(ImageFormat::Raw), &packed[..packed.len() / 2]).await;
        assert_eq!(cut.unwrap_err().code(), Code::InvalidArgument, "{program}");
    }
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn kernel_comes_with_what_it_starts_with() {
    let machine = Machine::new();
    let mut kernel = vec![0; 1024];
    kernel[0x202..0x206].copy_from_slice(b"HdrS");
    let pieces = || vec![Piece::Data(kernel.clone().into()), Piece::Initrd, Piece::Data("init".into())];
    let (id, record) = machine.import_pieces(&spec(ImageFormat::Kernel), pieces()).await.unwrap();
    assert_eq!((record.format, record.disk_bytes, record.stored_bytes), (Format::Kernel, 0, 1028));
    let copy = machine.images.ready(id, &record, &|_| {}).await.unwrap();
    assert_eq!(fs::read(copy.kernel.unwrap()).unwrap(), kernel);
    assert_eq!(fs::read(copy.initrd.unwrap()).unwrap(), b"init");
    assert_eq!(copy.disk, None);
    let refused = machine.import_pieces(&spec(ImageFormat::Raw), pieces()).await.unwrap_err();
    assert!(refused.to_string().contains("initrd"), "{refused}");
    machine.images.delete(id).await.unwrap();
    assert!(machine.kept.lock().unwrap().objects.is_empty());
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn copy_is_fetched_once_for_all_and_anew_when_it_is_damaged() {
    let machine = Machine::new();
    let disk = machine.disk();
    let (id, record) = machine.import(&spec(ImageFormat::Raw), &disk).await.unwrap();
    // An answer that breaks off is no reason to begin again.
    machine.kept.lock().unwrap().breaks_off_after = Some(3 << 20);
    let percent = AtomicU8::new(0);
    let progress = |now| {
        percent.fetch_max(now, Ordering::Relaxed);
    };
    let ready = || machine.images.ready(id, &record, &progress);
    let (one, other) = tokio::join!(ready(), ready());
    let path = one.unwrap().disk.unwrap();
    assert_eq!(other.unwrap().disk.as_ref(), Some(&path));
    assert!(fs::read(&path).unwrap() == disk);
    assert_eq!(machine.kept.lock().unwrap().reads, 2);
    assert!(percent.load(Ordering::Relaxed) > 0);

    // What is there is used without object storage; what is damaged is not.
    let objects = std::mem::take(&mut machine.kept.lock().unwrap().objects);
    ready().await.unwrap();
    fs::remove_file(&path).unwrap();
    fs::write(&path, [&disk[1..], b"1"].concat()).unwrap();
    let gone = ready().await.unwrap_err();
    assert!(gone.is_lasting(), "{gone:?}");
    machine.kept.lock().unwrap().objects = objects;
    ready().await.unwrap();
    assert!(fs::read(&path).unwrap() == disk);
}

#[tokio::test]
#[ignore = "needs qemu-img, xz, zstd"]
async fn unpacking_stops_at_the_quota() {
    let machine = Machine::new();
    machine.disk();
    let spec = spec(ImageFormat::Unspecified);
    for program in ["gzip", "xz", "zstd", "tar"] {
        let mut pack = Command::new(program);
        pack.args(["-c", "disk.raw"]).current_dir(machine.folder.path());
        let pieces = stream::iter([Ok(Piece::Data(pack.output().unwrap().stdout.into()))]);

        let result = machine.images.import(Uuid::now_v7(), &spec, pieces, 1 << 20).await;

        assert!(matches!(result, Err(ImageError::OverQuota)), "{program}: {result:?}");
    }
}
