//! Headers that lie, and those that do not.

use super::*;

/// Bytes at a place.
type Field<'a> = (usize, &'a [u8]);

/// Of a disk of 1 MiB, as `qemu-img create -f qcow2` makes it.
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
    made(0x3_0008, &[&fields[..], changes].concat())
}

fn made(bytes: usize, fields: &[Field<'_>]) -> Vec<u8> {
    let mut file = vec![0; bytes];
    for (at, field) in fields {
        file[*at..at + field.len()].copy_from_slice(field);
    }
    file
}

fn looked_at(file: &[u8], named: Option<Kind>) -> Result<Kind, Refusal> {
    let (head, tail) = (&file[..file.len().min(HEAD_BYTES)], &file[file.len().saturating_sub(TAIL_BYTES)..]);
    let kind = settle(find(head, tail), named)?;
    check(kind, head, tail, file.len() as u64)?;
    Ok(kind)
}

#[test]
fn qcow2_that_lies_is_refused() {
    let backed = Refusal::Backed("/etc/shadow".to_owned());
    let name: &[Field<'_>] =
        &[(8, &120_u64.to_be_bytes()), (16, &11_u32.to_be_bytes()), (120, b"/etc/shadow")];
    let damaged = |words: &str| Refusal::Damaged(words.to_owned());
    let absurd = || damaged("its tables have an invalid size");
    let behind = || damaged("its tables lie beyond its end");
    let lies: [(&[Field<'_>], Refusal); 15] = [
        (name, backed),
        // A name that is nowhere is one all the same.
        (&[(8, &[0xff; 8])], Refusal::Backed(String::new())),
        (&[(79, &[4])], Refusal::Elsewhere),
        (&[(79, &[2])], damaged("its header says so")),
        (&[(72, &[0x80])], Refusal::Features(1 << 63)),
        (&[(35, &[1])], Refusal::Encrypted),
        (&[(36, &[0x7f])], absurd()),
        (&[(56, &[0x7f])], absurd()),
        (&[(40, &[0x7f])], behind()),
        (&[(48, &[0xff; 8])], behind()),
        (&[(63, &[1]), (64, &[1])], behind()),
        (&[(60, &[1])], damaged("it has more snapshots than there can be")),
        (&[(23, &[31])], damaged("its clusters have an invalid size")),
        (&[(24, &[1])], Refusal::Size((1 << 56) + (1 << 20))),
        (&[(7, &[9])], damaged("it is not qcow2 version 2 or 3")),
    ];
    for (changes, expected) in lies {
        assert_eq!(looked_at(&qcow2(changes), None), Err(expected), "{changes:?}");
    }
    assert_eq!(looked_at(&qcow2(&[]), None), Ok(Kind::Qcow2));
    let cut = &qcow2(&[])[..200];
    assert_eq!(looked_at(cut, None), Err(behind()));
    // As long as more is on its way, nobody knows where it ends.
    assert_eq!(look_early(cut, None), Ok(()));
    assert!(look_early(&qcow2(name), None).is_err());
}

#[test]
fn disks_that_are_several_files_are_refused() {
    let parent =
        |magic: &[u8]| made(4096, &[(0, magic), (12, &[1]), (600, b"parentFileNameHint=\"base.vmdk\"\n")]);
    for (file, expected) in [
        (parent(b"KDMV"), Refusal::Backed("base.vmdk".to_owned())),
        (parent(b"COWD"), Refusal::Backed("base.vmdk".to_owned())),
        // QEMU would read a description at the place that stands there.
        (made(4096, &[(0, b"KDMV"), (28, &[1])]), Refusal::Elsewhere),
        (b"# Disk DescriptorFile\nRW 9 FLAT \"/etc/shadow\" 0\n".to_vec(), Refusal::Elsewhere),
        (made(1024, &[(0, b"conectix"), (63, &[4])]), Refusal::Backed(String::new())),
        (made(1024, &[(512, b"conectix"), (575, &[4])]), Refusal::Backed(String::new())),
        (made(512, &[(64, b"\x7f\x10\xda\xbe"), (76, &[4])]), Refusal::Backed(String::new())),
    ] {
        assert_eq!(looked_at(&file, None), Err(expected));
    }
    assert_eq!(looked_at(&made(4096, &[(0, b"KDMV"), (12, &[1])]), None), Ok(Kind::Vmdk));
}

#[test]
fn disk_may_have_anything_on_it_but_another_format() {
    let (zeros, iso) = (vec![0; 4096], made(40_000, &[(32_769, b"CD001")]));
    let (kernel, archive) = (made(1024, &[(0x202, b"HdrS")]), made(512, &[(257, b"ustar")]));
    let fixed = made(4096, &[(3584, b"conectix"), (3647, &[2])]);
    let other = |found, named| Err(Refusal::Other { found, named });
    for (file, named, expected) in [
        (&zeros, None, Ok(Kind::Raw)),
        (&zeros, Some(Kind::Qcow2), other(Kind::Raw, Kind::Qcow2)),
        (&iso, None, Ok(Kind::Iso)),
        (&iso, Some(Kind::Raw), Ok(Kind::Raw)),
        (&kernel, None, Ok(Kind::Kernel)),
        (&kernel, Some(Kind::Iso), other(Kind::Kernel, Kind::Iso)),
        (&archive, None, Err(Refusal::Archive("tar"))),
        (&archive, Some(Kind::Raw), Ok(Kind::Raw)),
        (&fixed, Some(Kind::Vhd), Ok(Kind::Vhd)),
        (&qcow2(&[]), Some(Kind::Raw), other(Kind::Qcow2, Kind::Raw)),
    ] {
        assert_eq!(looked_at(file, named), expected);
    }
    assert_eq!(look_early(&fixed[..512], Some(Kind::Vhd)), Ok(()));
    assert!(look_early(&zeros, Some(Kind::Qcow2)).is_err());
}
