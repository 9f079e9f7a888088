//! A minimal KVM virtual machine that runs a countdown loop, to measure how fast guests would run.

use std::{
    fs::File,
    io,
    os::fd::{AsRawFd, FromRawFd as _, OwnedFd},
};

use nix::{errno::Errno, libc};

pub(super) const DEVICE: &str = "/dev/kvm";

/// ioctl numbers from `linux/kvm.h`.
const CREATE_VM: libc::Ioctl = 0xae01;
const SET_TSS_ADDRESS: libc::Ioctl = 0xae47;
const SET_MEMORY: libc::Ioctl = 0x4020_ae46;
const CREATE_VCPU: libc::Ioctl = 0xae41;
const RUN: libc::Ioctl = 0xae80;
const GET_REGISTERS: libc::Ioctl = 0x8090_ae81;
const NO_ARGUMENT: libc::c_ulong = 0;
/// Intel CPUs need three otherwise unused guest pages for the TSS.
const TSS_ADDRESS: libc::c_ulong = 0xfffb_d000;

const PAGE_BYTES: usize = 4096;
/// The reset vector's offset in its page, and that page's guest address.
const RESET_VECTOR: (usize, u64) = (0xff0, 0xffff_f000);
const PROGRAM_OFFSET: usize = 0x100;
/// The index of RCX in `struct kvm_regs`.
const RCX: usize = 2;

/// A vCPU that runs the countdown loop.
#[derive(Debug)]
pub(super) struct BenchmarkVcpu {
    vcpu: OwnedFd,
    /// The guest memory, boxed so that its address is stable.
    _page: Box<Page>,
    /// Keeps the virtual machine alive.
    _vm: OwnedFd,
}

#[derive(Debug)]
#[repr(C, align(4096))]
struct Page([u8; PAGE_BYTES]);

/// `struct kvm_userspace_memory_region`.
#[repr(C)]
struct MemoryRegion {
    slot: u32,
    flags: u32,
    guest_address: u64,
    bytes: u64,
    address: u64,
}

impl BenchmarkVcpu {
    /// Creates a vCPU that executes `loops` iterations per run.
    pub(super) fn new(loops: u32) -> io::Result<Self> {
        let kvm = File::options().read(true).write(true).open(DEVICE)?;
        let vm = create_fd(&kvm, CREATE_VM)?;
        // SAFETY: the kernel takes the value itself, and no pointer.
        Errno::result(unsafe { libc::ioctl(vm.as_raw_fd(), SET_TSS_ADDRESS, TSS_ADDRESS) })?;
        let page = Box::new(Page(program(loops)));
        // Execution starts at the reset vector and jumps to low memory, so map the page at both addresses.
        for (slot, guest_address) in [(0, 0), (1, RESET_VECTOR.1)] {
            let bytes = PAGE_BYTES as u64;
            let address = page.0.as_ptr() as u64;
            let region = MemoryRegion { slot, flags: 0, guest_address, bytes, address };
            // SAFETY: the kernel reads a `struct kvm_userspace_memory_region`. The page stays allocated while
            // the vCPU can run.
            Errno::result(unsafe { libc::ioctl(vm.as_raw_fd(), SET_MEMORY, &raw const region) })?;
        }
        let vcpu = create_fd(&vm, CREATE_VCPU)?;
        Ok(Self { vcpu, _page: page, _vm: vm })
    }

    /// Runs the loop to completion.
    pub(super) fn run(&mut self) -> io::Result<()> {
        // SAFETY: the ioctl takes no pointer, and the guest code writes no memory.
        while let Err(error) = Errno::result(unsafe { libc::ioctl(self.vcpu.as_raw_fd(), RUN, NO_ARGUMENT) })
        {
            // Resume after an unrelated signal.
            if error != Errno::EINTR {
                return Err(error.into());
            }
        }
        let mut registers = [0_u64; 18];
        // SAFETY: the kernel writes a `struct kvm_regs`, which consists of 18 `u64` values.
        Errno::result(unsafe { libc::ioctl(self.vcpu.as_raw_fd(), GET_REGISTERS, registers.as_mut_ptr()) })?;
        match registers[RCX] {
            0 => Ok(()),
            _ => Err(io::Error::other("the test vCPU stopped early")),
        }
    }
}

/// Runs an ioctl that returns a new file descriptor.
fn create_fd(parent: &impl AsRawFd, request: libc::Ioctl) -> io::Result<OwnedFd> {
    // SAFETY: the kernel takes no pointer.
    let fd = Errno::result(unsafe { libc::ioctl(parent.as_raw_fd(), request, NO_ARGUMENT) })?;
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Builds a page of real-mode code that starts at the reset vector.
fn program(loops: u32) -> [u8; PAGE_BYTES] {
    let mut page = [0; PAGE_BYTES];
    // jmp 0:0x100
    page[RESET_VECTOR.0..][..5].copy_from_slice(&[0xea, 0x00, 0x01, 0x00, 0x00]);
    let [a, b, c, d] = loops.to_le_bytes();
    let countdown = [
        0x66, 0xb9, a, b, c, d, // mov ecx, loops
        0x66, 0x49, // dec ecx
        0x75, 0xfc, // jnz to dec
        0xf4, // hlt, which ends the run
        0xeb, 0xf3, // jmp to mov
    ];
    page[PROGRAM_OFFSET..][..countdown.len()].copy_from_slice(&countdown);
    page
}
