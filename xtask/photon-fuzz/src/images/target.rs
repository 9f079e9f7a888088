//! PlasmaVMC's checks of an uploaded image: disk headers, partition tables and tar archives. An input is a
//! [packed](pack) file.

use std::{
    fs::File,
    io::Write as _,
    pin::pin,
    task::{Context, Poll, Waker},
};

use nix::sys::memfd::{MFdFlags, memfd_create};

use super::{
    ImageError, archive,
    headers::{self, Detected, HEAD_BYTES, Kind, TAIL_BYTES, TAR},
    truncation,
    writer::WrittenFile,
};
use crate::input::{fix_tar_checksums, pack, put, tar_attribute, tar_hole, tar_member, unpack};

const QUOTA_BYTES: u64 = 64 << 10;
/// An archive is extended by a hole of this size, so that a header can claim more than fits in memory.
const HOLE_BYTES: u64 = 1 << 40;

pub(crate) fn check(input: &[u8]) -> bool {
    let mut data = unpack(input);
    fix_tar_checksums(&mut data);
    let head = &data[..data.len().min(HEAD_BYTES)];
    let tail = &data[data.len().saturating_sub(TAIL_BYTES)..];
    let detected = headers::detect(head, tail);
    if detected == Detected::Archive(TAR) {
        return check_archive(&data, 0) & check_archive(&data, HOLE_BYTES);
    }
    let inspect = |declared| {
        let kind = headers::resolve_kind(detected, declared)?;
        headers::check(kind, head, tail, data.len() as u64).map(|()| kind)
    };
    for declared in [None, Some(Kind::Raw), Some(Kind::Qcow2), Some(Kind::Vhd)] {
        let early = headers::check_upload_start(head, declared);
        match inspect(declared) {
            Ok(_) => assert_eq!(early, Ok(()), "the upload of a valid image is not interrupted"),
            Err(error) => assert!(!error.to_string().contains(char::is_control), "{error:?}"),
        }
    }
    let Ok(kind) = inspect(None) else { return false };
    assert_self_contained(kind, head);
    let image = memory_file(&data);
    if kind == Kind::Vhdx && headers::check_vhdx(&image.file).expect("no I/O error").is_err() {
        return false;
    }
    finish(truncation::check(&image, kind, memory_file(b"").file)).is_ok()
}

/// An accepted image has none of the fields that make QEMU open another file.
fn assert_self_contained(kind: Kind, head: &[u8]) {
    let is_zero = |offset: usize, bytes: usize| head.iter().skip(offset).take(bytes).all(|byte| *byte == 0);
    assert_eq!(kind == Kind::Qcow2, head.starts_with(b"QFI\xfb"));
    match kind {
        Kind::Qcow2 => {
            assert!(is_zero(8, 8), "a backing file");
            assert!(head[7] == 2 || head.get(79).is_none_or(|features| features & 4 == 0), "a data file");
        }
        Kind::Vmdk => assert!(head.starts_with(b"COWD") || !is_zero(12, 8), "a descriptor of other files"),
        _ => {}
    }
}

/// Extraction respects the quota, and never blames the node's disk for a fault of the archive.
fn check_archive(data: &[u8], hole_bytes: u64) -> bool {
    let mut archive = memory_file(data);
    archive.bytes += hole_bytes;
    archive.file.set_len(archive.bytes).unwrap();
    let result = finish(archive::extract_disk(archive, String::new(), memory_file(b"").file, QUOTA_BYTES));
    assert!(!matches!(result, Err(ImageError::Disk(_))), "{:?}", result.as_ref().err());
    let Ok(disk) = result else { return false };
    assert!((1..=QUOTA_BYTES).contains(&disk.bytes));
    true
}

fn memory_file(data: &[u8]) -> WrittenFile {
    let mut file = File::from(memfd_create("image", MFdFlags::MFD_CLOEXEC).unwrap());
    file.write_all(data).unwrap();
    WrittenFile { file, bytes: data.len() as u64 }
}

fn finish<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("the stand-ins never wait"),
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let disks: [&[(usize, &[u8])]; 10] = [
        &[(0, b"QFI\xfb\0\0\0\x03"), (23, &[9]), (29, &[1]), (39, &[1]), (46, &[2]), (1_023, &[0])],
        &[(0, b"KDMV"), (12, &[1]), (512, b"parentCID=ffffffff\nparentFileName=\"base.vmdk\"\n")],
        &[(0, b"conectix"), (63, &[3])],
        &[(512, b"conectix"), (575, &[2]), (1_023, &[0])],
        &[(64, b"\x7f\x10\xda\xbe"), (76, &[1])],
        &[
            (0, b"vhdxfile"),
            (
                0x3_0010,
                b"\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e\x40\0\x03\0\0\0\0\0",
            ),
            (0x3_0060, b"\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b\x40"),
            (0x3_0087, &[0]),
        ],
        &[(32_769, b"CD001"), (32_848, &[16])],
        &[(0x202, b"HdrS")],
        &[(446, b"\x80\0\0\0\x83\0\0\0\x01\0\0\0\x01"), (510, b"\x55\xaa"), (1_023, &[0])],
        &[(450, b"\xee"), (510, b"\x55\xaaEFI PART"), (560, &[2]), (1_023, &[0])],
    ];
    let mut files = Vec::new();
    for fields in disks {
        let mut file = Vec::new();
        fields.iter().for_each(|(offset, data)| put(&mut file, *offset, data));
        files.push(file);
    }
    let long_name = format!("{}.vmdk", "a".repeat(100));
    let descriptor = tar_member("a.ovf", b"<Envelope/>");
    files.push([&descriptor[..], &tar_member("a.vmdk", b"KDMV")].concat());
    files.push([tar_attribute("size", "11"), descriptor, tar_member(&long_name, b"KDMV")].concat());
    files.push(tar_hole("disk.raw", 4_096));
    files.iter().map(|file| pack(file)).collect()
}
