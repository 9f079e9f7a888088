//! A minimal executable that sets a clone's clock and reseeds its kernel's random number generator, since
//! guests may have no tool for this. Linux does not detect cloning, so all clones would otherwise generate
//! the same random numbers.

/// The size of the program's input: a `struct timespec`, then a `struct rand_pool_info` with its entropy.
pub(super) const MESSAGE_BYTES: usize = 88;
const RANDOM_BYTES: usize = 64;

/// The executable. It exits with 0 on success, and with 99 if its input is incomplete.
#[rustfmt::skip]
pub(in crate::hypervisor) const PROGRAM: [u8; 249] = [
    0x7f, 0x45, 0x4c, 0x46, 0x02, 0x01, 0x01, 0x00, // ELF, 64-bit, little-endian
    0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
    0x02, 0x00, 0x3e, 0x00, 0x01, 0x00, 0x00, 0x00, // x86-64 executable
    0x78, 0x00, 0x40, 0x00, 0x00, 0x00, 0x00, 0x00, // entry point 0x400078
    0x40, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, // offset of the only program header
    0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
    0x00, 0x00, 0x00, 0x00, 0x40, 0x00, 0x38, 0x00,
    0x01, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
    0x01, 0x00, 0x00, 0x00, 0x05, 0x00, 0x00, 0x00, // PT_LOAD, readable and executable
    0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, // file offset 0
    0x00, 0x00, 0x40, 0x00, 0x00, 0x00, 0x00, 0x00, // load address 0x400000
    0x00, 0x00, 0x40, 0x00, 0x00, 0x00, 0x00, 0x00,
    0xf9, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, // 249 bytes
    0xf9, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
    0x00, 0x10, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
    0x48, 0x83, 0xec, 0x58, // sub rsp, 88
    0x31, 0xdb, // xor ebx, ebx
    // Read until the message is complete.
    0x31, 0xc0, // xor eax, eax: read
    0x31, 0xff, // xor edi, edi
    0x48, 0x8d, 0x34, 0x1c, // lea rsi, [rsp + rbx]
    0xba, 0x58, 0x00, 0x00, 0x00, // mov edx, 88
    0x29, 0xda, // sub edx, ebx
    0x0f, 0x05, // syscall
    0xbf, 0x63, 0x00, 0x00, 0x00, // mov edi, 99
    0x85, 0xc0, // test eax, eax
    0x7e, 0x4d, // jle to the end
    0x01, 0xc3, // add ebx, eax
    0x83, 0xfb, 0x58, // cmp ebx, 88
    0x72, 0xdf, // jb back
    // Set the clock, ignoring errors.
    0xb8, 0xe3, 0x00, 0x00, 0x00, // mov eax, 227: clock_settime
    0x31, 0xff, // xor edi, edi: CLOCK_REALTIME
    0x48, 0x89, 0xe6, // mov rsi, rsp
    0x0f, 0x05, // syscall
    0xb8, 0x02, 0x00, 0x00, 0x00, // mov eax, 2: open
    0x48, 0x8d, 0x3d, 0x35, 0x00, 0x00, 0x00, // lea rdi, [rip + 53]: the name below
    0xbe, 0x01, 0x00, 0x00, 0x00, // mov esi, 1: O_WRONLY
    0x0f, 0x05, // syscall
    0x89, 0xc3, // mov ebx, eax
    0x89, 0xdf, // mov edi, ebx
    0xbe, 0x03, 0x52, 0x08, 0x40, // mov esi, 0x40085203: RNDADDENTROPY
    0x48, 0x8d, 0x54, 0x24, 0x10, // lea rdx, [rsp + 16]
    0xb8, 0x10, 0x00, 0x00, 0x00, // mov eax, 16: ioctl
    0x0f, 0x05, // syscall
    0x89, 0xdf, // mov edi, ebx
    0xbe, 0x07, 0x52, 0x00, 0x00, // mov esi, 0x5207: RNDRESEEDCRNG
    0xb8, 0x10, 0x00, 0x00, 0x00, // mov eax, 16: ioctl
    0x0f, 0x05, // syscall
    0x89, 0xc7, // mov edi, eax
    0xf7, 0xdf, // neg edi
    // Exit.
    0xb8, 0x3c, 0x00, 0x00, 0x00, // mov eax, 60: exit
    0x0f, 0x05, // syscall
    0x2f, 0x64, 0x65, 0x76, 0x2f, 0x75, 0x72, 0x61, 0x6e, 0x64, 0x6f, 0x6d, 0x00, // "/dev/urandom"
];

/// Builds the program's input from the given time and fresh entropy.
pub(super) fn message(unix_s: i64, ns: i64) -> [u8; MESSAGE_BYTES] {
    let mut message = [0; MESSAGE_BYTES];
    let bits = i32::try_from(RANDOM_BYTES * 8).unwrap_or_default();
    let bytes = i32::try_from(RANDOM_BYTES).unwrap_or_default();
    message[..8].copy_from_slice(&unix_s.to_le_bytes());
    message[8..16].copy_from_slice(&ns.to_le_bytes());
    message[16..20].copy_from_slice(&bits.to_le_bytes());
    message[20..24].copy_from_slice(&bytes.to_le_bytes());
    message[24..].copy_from_slice(&rand::random::<[u8; RANDOM_BYTES]>());
    message
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File, Permissions},
        io::{Seek as _, Write as _},
        os::unix::fs::PermissionsExt as _,
        process::Command,
    };

    use nix::unistd::geteuid;

    use super::*;

    /// The test passes an invalid time, so the host's clock is not changed.
    #[test]
    fn program_reports_result_in_exit_code() {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("reseed");
        fs::write(&program, PROGRAM).unwrap();
        fs::set_permissions(&program, Permissions::from_mode(0o700)).unwrap();
        let run = |data: &[u8]| {
            let mut input: File = tempfile::tempfile().unwrap();
            input.write_all(data).unwrap();
            input.rewind().unwrap();
            Command::new(&program).stdin(input).status().unwrap().code().unwrap()
        };
        let complete = message(0, -1);
        assert_eq!((run(b""), run(&complete[..MESSAGE_BYTES - 1])), (99, 99));
        // Reseeding requires root, and is denied in some containers.
        let exit_code = run(&complete);
        assert!(exit_code == 0 || exit_code == nix::libc::EPERM, "{exit_code}");
        println!("as user {}, the exit code is {exit_code}", geteuid());
        assert_ne!(complete[24..], message(0, -1)[24..]);
    }
}
