//! Tests of valid and malicious image headers.

use super::*;

/// An offset and the bytes to write there.
type Field<'a> = (usize, &'a [u8]);

/// Builds a 1 MiB disk's header as `qemu-img create -f qcow2` would, then applies `changes`.
fn qcow2(changes: &[Field<'_>]) -> Vec<u8> {
    let fields: [Field<'_>; 9] = [
        (0, b"QFI\xfb\0\0\0\x03"),
        (20, &16_u32.to_be_bytes()),
        (24, &(1_u64 << 20).to_be_bytes()),
        (36, &1_u32.to_be_bytes()),
        (40, &0x3_0000_u64.to_be_bytes()),
        (48, &0x1_0000_u64.to_be_bytes()),
        (56, &1_u32.to_be_bytes()),
        (96, &4_u32.to_be_bytes()),
        (100, &112_u32.to_be_bytes()),
    ];
    file_with(0x3_0008, &[&fields[..], changes].concat())
}

fn file_with(bytes: usize, fields: &[Field<'_>]) -> Vec<u8> {
    let mut file = vec![0; bytes];
    for (offset, field) in fields {
        file[*offset..offset + field.len()].copy_from_slice(field);
    }
    file
}

fn inspect(file: &[u8], declared: Option<Kind>) -> Result<Kind, InvalidImage> {
    let head = &file[..file.len().min(HEAD_BYTES)];
    let tail = &file[file.len().saturating_sub(TAIL_BYTES)..];
    let kind = resolve_kind(detect(head, tail), declared)?;
    check(kind, head, tail, file.len() as u64)?;
    Ok(kind)
}

#[test]
fn rejects_unsafe_qcow2_headers() {
    let backed = InvalidImage::BackingFile("/etc/shadow".to_owned());
    let name: &[Field<'_>] =
        &[(8, &120_u64.to_be_bytes()), (16, &11_u32.to_be_bytes()), (120, b"/etc/shadow")];
    let damaged = |message: &str| InvalidImage::Damaged(message.to_owned());
    let invalid_size = || damaged("its tables have an invalid size");
    let out_of_bounds = || damaged("its tables lie beyond its end");
    let cases: [(&[Field<'_>], InvalidImage); 15] = [
        (name, backed),
        // A backing file name at an invalid offset still counts.
        (&[(8, &[0xff; 8])], InvalidImage::BackingFile(String::new())),
        (&[(79, &[4])], InvalidImage::ExternalData),
        (&[(79, &[2])], damaged("its header marks it as corrupt")),
        (&[(72, &[0x80])], InvalidImage::Features(1 << 63)),
        (&[(35, &[1])], InvalidImage::Encrypted),
        (&[(36, &[0x7f])], invalid_size()),
        (&[(56, &[0x7f])], invalid_size()),
        (&[(40, &[0x7f])], out_of_bounds()),
        (&[(48, &[0xff; 8])], out_of_bounds()),
        (&[(63, &[1]), (64, &[1])], out_of_bounds()),
        (&[(60, &[1])], damaged("it has too many snapshots")),
        (&[(23, &[31])], damaged("its clusters have an invalid size")),
        (&[(24, &[1])], InvalidImage::TooLarge((1 << 56) + (1 << 20))),
        (&[(7, &[9])], damaged("it is not qcow2 version 2 or 3")),
    ];
    for (changes, expected) in cases {
        assert_eq!(inspect(&qcow2(changes), None), Err(expected), "{changes:?}");
    }
    assert_eq!(inspect(&qcow2(&[]), None), Ok(Kind::Qcow2));
    let truncated = &qcow2(&[])[..200];
    assert_eq!(inspect(truncated, None), Err(out_of_bounds()));
    // The file's length is unknown while the upload is in progress.
    assert_eq!(check_upload_start(truncated, None), Ok(()));
    assert!(check_upload_start(&qcow2(name), None).is_err());
}

#[test]
fn rejects_disks_that_reference_other_files() {
    let parent = |magic: &[u8]| {
        file_with(4096, &[(0, magic), (12, &[1]), (600, b"parentFileNameHint=\"base.vmdk\"\n")])
    };
    for (file, expected) in [
        (parent(b"KDMV"), InvalidImage::BackingFile("base.vmdk".to_owned())),
        (parent(b"COWD"), InvalidImage::BackingFile("base.vmdk".to_owned())),
        // QEMU would read a descriptor at the offset in this field.
        (file_with(4096, &[(0, b"KDMV"), (28, &[1])]), InvalidImage::ExternalData),
        (b"# Disk DescriptorFile\nRW 9 FLAT \"/etc/shadow\" 0\n".to_vec(), InvalidImage::ExternalData),
        (file_with(1024, &[(0, b"conectix"), (63, &[4])]), InvalidImage::BackingFile(String::new())),
        (file_with(1024, &[(512, b"conectix"), (575, &[4])]), InvalidImage::BackingFile(String::new())),
        (file_with(512, &[(64, b"\x7f\x10\xda\xbe"), (76, &[4])]), InvalidImage::BackingFile(String::new())),
    ] {
        assert_eq!(inspect(&file, None), Err(expected));
    }
    assert_eq!(inspect(&file_with(4096, &[(0, b"KDMV"), (12, &[1])]), None), Ok(Kind::Vmdk));
}

#[test]
fn declared_format_must_be_compatible_with_content() {
    let zeros = vec![0; 4096];
    let iso = file_with(40_000, &[(32_769, b"CD001")]);
    let kernel = file_with(1024, &[(0x202, b"HdrS")]);
    let archive = file_with(512, &[(257, b"ustar")]);
    let fixed = file_with(4096, &[(3584, b"conectix"), (3647, &[2])]);
    let mismatch = |detected, declared| Err(InvalidImage::FormatMismatch { found: detected, declared });
    for (file, declared, expected) in [
        (&zeros, None, Ok(Kind::Raw)),
        (&zeros, Some(Kind::Qcow2), mismatch(Kind::Raw, Kind::Qcow2)),
        (&iso, None, Ok(Kind::Iso)),
        (&iso, Some(Kind::Raw), Ok(Kind::Raw)),
        (&kernel, None, Ok(Kind::Kernel)),
        (&kernel, Some(Kind::Iso), mismatch(Kind::Kernel, Kind::Iso)),
        (&archive, None, Err(InvalidImage::Archive("tar"))),
        (&archive, Some(Kind::Raw), Ok(Kind::Raw)),
        (&fixed, Some(Kind::Vhd), Ok(Kind::Vhd)),
        (&qcow2(&[]), Some(Kind::Raw), mismatch(Kind::Qcow2, Kind::Raw)),
    ] {
        assert_eq!(inspect(file, declared), expected);
    }
    assert_eq!(check_upload_start(&fixed[..512], Some(Kind::Vhd)), Ok(()));
    assert!(check_upload_start(&zeros, Some(Kind::Qcow2)).is_err());
}

#[test]
fn proxmox_backup_is_not_a_raw_disk() {
    for declared in [None, Some(Kind::Raw)] {
        assert_eq!(check_upload_start(b"VMA\0\0\0\0\x01", declared), Err(InvalidImage::ProxmoxBackup));
    }
    assert_eq!(check_upload_start(b"\x89LZO\0\r\n\x1a\n", None), Err(InvalidImage::Archive("lzop")));
}
