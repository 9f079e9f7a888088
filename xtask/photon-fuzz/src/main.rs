//! Runs one target under libFuzzer, which provides `main` and parses the arguments. `cargo xtask fuzz` sets
//! these variables:
//!
//! - `PHOTON_FUZZ_TARGET`: the target's name;
//! - `PHOTON_FUZZ_CORPUS`, optional: a directory to write its seeds to;
//! - `PHOTON_FUZZ_SECONDS`, optional: when to stop.
//!
//! All time limits count CPU time. libFuzzer's own count wall time, so on a busy host they would shorten a
//! run and report hangs that are none.
#![no_main]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    env, fs,
    path::Path,
    process, ptr,
    sync::{
        OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use nix::{
    sys::signal::{Signal, raise},
    time::ClockId,
};
use photon_fuzz::{TARGETS, Target};

/// Inputs have at most a few kilobytes, and the largest buffer that a parser may allocate has 16 MiB.
const HEAP_BYTES_MAX: usize = 64 << 20;
const INPUT_TIME_MAX: Duration = Duration::from_secs(10);
const WATCHDOG_INTERVAL: Duration = Duration::from_millis(250);

static TARGET: OnceLock<&Target> = OnceLock::new();
static FINISHED_INPUTS: AtomicU64 = AtomicU64::new(0);

#[global_allocator]
static ALLOCATOR: BoundedAllocator = BoundedAllocator { used_bytes: AtomicUsize::new(0) };

/// Fails allocations beyond [`HEAP_BYTES_MAX`], which aborts the process.
struct BoundedAllocator {
    used_bytes: AtomicUsize,
}

// SAFETY: every block comes from `System` and returns to it with the same layout.
unsafe impl GlobalAlloc for BoundedAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if self.used_bytes.load(Relaxed) + layout.size() > HEAP_BYTES_MAX {
            return ptr::null_mut();
        }
        self.used_bytes.fetch_add(layout.size(), Relaxed);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        self.used_bytes.fetch_sub(layout.size(), Relaxed);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.dealloc(block, layout) }
    }
}

libfuzzer_sys::fuzz_target!(init: or_abort(start()), |input: &[u8]| {
    if let Some(target) = TARGET.get() {
        (target.check)(input);
    }
    FINISHED_INPUTS.fetch_add(1, Relaxed);
});

fn start() -> Result<()> {
    let name = env::var("PHOTON_FUZZ_TARGET").context("start this program with `cargo xtask fuzz`")?;
    let target = TARGETS.iter().find(|target| target.name == name).context("unknown target")?;
    TARGET.get_or_init(|| target);
    if let Some(corpus) = env::var_os("PHOTON_FUZZ_CORPUS") {
        for (index, seed) in (target.seeds)().iter().enumerate() {
            fs::write(Path::new(&corpus).join(format!("seed-{index}")), seed)?;
        }
    }
    let run_time = match env::var("PHOTON_FUZZ_SECONDS") {
        Ok(seconds) => Duration::from_secs(seconds.parse()?),
        Err(_) => Duration::MAX,
    };
    thread::spawn(move || or_abort(watch(run_time)));
    Ok(())
}

/// Stops the fuzzer after `run_time`, and fails if one input takes too long.
fn watch(run_time: Duration) -> Result<()> {
    let mut last_count = 0;
    let mut last_progress = Duration::ZERO;
    loop {
        thread::sleep(WATCHDOG_INTERVAL);
        let now = Duration::from(ClockId::CLOCK_PROCESS_CPUTIME_ID.now()?);
        let count = FINISHED_INPUTS.load(Relaxed);
        if count != last_count {
            last_count = count;
            last_progress = now;
            if now >= run_time {
                // libFuzzer prints its statistics and exits after the current input.
                raise(Signal::SIGUSR1)?;
            }
        }
        anyhow::ensure!(now - last_progress < INPUT_TIME_MAX, "one input took more than {INPUT_TIME_MAX:?}");
    }
}

/// Aborting makes libFuzzer save the current input.
#[expect(clippy::print_stderr, reason = "libFuzzer reports on stderr too")]
fn or_abort(result: Result<()>) {
    if let Err(error) = result {
        eprintln!("error: {error:#}");
        process::abort();
    }
}
