//! Compiles RocksDB once per host, version and profile.
//!
//! The sources come from `librocksdb-sys`, so nothing else is downloaded and the version matches Cargo.lock.
//! Its 340 files spend most of their compile time parsing the same headers, so they are combined into chunks
//! (a unity build), which takes 10 CPU-minutes instead of 25. Cargo finds the library through
//! `ROCKSDB_LIB_DIR`. Without that variable, a plain `cargo build` compiles the bundled sources itself.

use std::{
    env, fs,
    num::NonZero,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use anyhow::{Context as _, Result, bail};
use cargo_metadata::Metadata;
use indicatif::ProgressBar;

use crate::workspace;

/// Name of the library in [`library_dir`].
pub(crate) const LIBRARY: &str = "librocksdb.a";

/// Files in one chunk. Larger chunks take more than 1.5 GB of memory each.
const CHUNK_FILES: usize = 16;
/// A debug build on a small host has only this many chunks, because each spends ten seconds on the headers.
/// They take up to 2.5 GB each. Release builds have the same chunks on every host, to be reproducible.
const DEBUG_CHUNKS_MIN: usize = 8;
/// GCC otherwise collects garbage from 128 MB on, which takes a sixth of its time. The unit is KiB.
const LATE_GARBAGE_COLLECTION: &str = "--param=ggc-min-heapsize=1000000";

/// The macros that `librocksdb-sys` defines on Linux with our features.
const DEFINES: [&str; 11] = [
    "NDEBUG",
    "LZ4=1",
    "HAVE_ALIGNED_NEW",
    "HAVE_UINT128_EXTENSION",
    "OS_LINUX",
    "ROCKSDB_PLATFORM_POSIX",
    "ROCKSDB_LIB_IO_POSIX",
    "ROCKSDB_SCHED_GETCPU_PRESENT",
    "ROCKSDB_AUXV_GETAUXVAL_PRESENT",
    "ROCKSDB_FALLOCATE_PRESENT",
    "ROCKSDB_RANGESYNC_PRESENT",
];

/// On x86-64, this file is compiled with and without PCLMULQDQ, which Proxmox's default CPU lacks.
const CRC32C: &str = "rocksdb/util/crc32c.cc";

/// Files that hash every stored byte. They are optimized in both profiles.
const HASH_FILES: [&str; 2] = ["rocksdb/util/hash.cc", "rocksdb/util/xxhash.cc"];

/// The instructions of x86-64-v2 that a compiler uses. `x86_64.cc` checks for them at startup.
const BASELINE: &[&str] = if cfg!(target_arch = "x86_64") { &["-msse4.2", "-mpopcnt"] } else { &[] };

/// Returns the cache directory for the version in Cargo.lock.
pub(crate) fn library_dir(metadata: &Metadata, release: bool) -> Result<PathBuf> {
    let version = &workspace::package(metadata, "librocksdb-sys")?.version;
    let profile = if release { "release" } else { "debug" };
    Ok(xtask::cache::dir()?.join("rocksdb").join(format!("{version}-{profile}")))
}

/// Whether `ROCKSDB_LIB_DIR` names the user's own library. One from `cargo xtask env` may have the wrong profile.
pub(crate) fn is_provided() -> Result<bool> {
    let cache = xtask::cache::dir()?.join("rocksdb");
    Ok(env::var_os("ROCKSDB_LIB_DIR").is_some_and(|dir| !Path::new(&dir).starts_with(cache)))
}

/// Compiles the library unless it is cached or provided.
pub(crate) fn build(release: bool) -> Result<()> {
    if is_provided()? {
        return Ok(());
    }
    let metadata = workspace::metadata()?;
    let dir = library_dir(&metadata, release)?;
    fs::create_dir_all(&dir).with_context(|| format!("{} cannot be created", dir.display()))?;
    // Concurrent builds would write the same files.
    let lock = fs::File::create(dir.join("lock"))?;
    lock.lock()?;
    if dir.join(LIBRARY).exists() {
        return Ok(());
    }
    let sources = Sources::find(&metadata)?;
    let mut objects = sources.compile(&dir, &sources.chunks(release))?;
    // The threads finish in arbitrary order, so sort for a reproducible archive.
    objects.sort();
    archive(&dir, &objects)?;
    for object in objects {
        fs::remove_file(object)?;
    }
    Ok(())
}

/// Source text that is compiled as one translation unit.
struct Chunk {
    name: String,
    /// Each part can also be compiled alone.
    parts: Vec<String>,
    flags: Vec<&'static str>,
}

struct Sources {
    root: PathBuf,
    lz4: PathBuf,
    files: Vec<String>,
}

impl Sources {
    fn find(metadata: &Metadata) -> Result<Self> {
        let package_dir = |name| -> Result<PathBuf> {
            let manifest = &workspace::package(metadata, name)?.manifest_path;
            Ok(manifest.parent().context("the manifest has no parent directory")?.as_std_path().to_owned())
        };
        let root = package_dir("librocksdb-sys")?;
        let list = root.join("rocksdb_lib_sources.txt");
        let files =
            fs::read_to_string(&list).with_context(|| format!("{} cannot be read", list.display()))?;
        let mut files: Vec<_> = files
            .lines()
            .map(str::trim)
            .filter(|file| !file.is_empty() && *file != "util/build_version.cc")
            .map(|file| format!("rocksdb/{file}"))
            .collect();
        files.push("build_version.cc".to_owned());
        Ok(Self { root, lz4: package_dir("lz4-sys")?.join("liblz4/lib"), files })
    }

    fn chunks(&self, release: bool) -> Vec<Chunk> {
        let chunk = |name: &str, files: &[&str], flags: &[&'static str]| {
            let include = |file| format!("#include \"{}\"\n", self.root.join(file).display());
            Chunk {
                name: name.to_owned(),
                parts: files.iter().map(include).collect(),
                flags: [BASELINE, flags].concat(),
            }
        };
        // `-Og` compiles in half the time, and as fast as `-O0`.
        let level = if release { "-O2" } else { "-Og" };
        let mut files: Vec<_> = self.files.iter().map(String::as_str).collect();
        files.retain(|file| *file != CRC32C && !HASH_FILES.contains(file));
        let mut chunks = Vec::new();
        let debug_size = files.len().div_ceil(DEBUG_CHUNKS_MIN.max(4 * cores()));
        let size = if release { CHUNK_FILES } else { debug_size.max(CHUNK_FILES) };
        for (number, files) in files.chunks(size).enumerate() {
            chunks.push(chunk(
                &format!("chunk-{number}-of-size-{size}"),
                files,
                &[level, LATE_GARBAGE_COLLECTION],
            ));
        }
        chunks.push(chunk("hash", &HASH_FILES, &["-O2"]));
        if cfg!(target_arch = "x86_64") {
            chunks.push(chunk("crc32c-sse42", &[CRC32C], &["-O2", "-Dcrc32c=crc32c_sse42"]));
            chunks.push(chunk("crc32c-pclmul", &[CRC32C], &["-O2", "-Dcrc32c=crc32c_pclmul", "-mpclmul"]));
            chunks.push(Chunk {
                name: "x86_64".to_owned(),
                parts: vec![include_str!("rocksdb/x86_64.cc").to_owned()],
                flags: vec!["-O2"],
            });
        } else {
            chunks.push(chunk("crc32c", &[CRC32C], &["-O2"]));
        }
        chunks
    }

    fn compile(&self, dir: &Path, chunks: &[Chunk]) -> Result<Vec<PathBuf>> {
        let bar = crate::progress::bar("compiling RocksDB, once for this machine", chunks.len());
        let next = AtomicUsize::new(0);
        let results: Vec<Result<Vec<PathBuf>>> = thread::scope(|scope| {
            let worker = || self.work(dir, chunks, &next, &bar);
            let handles: Vec<_> = (0..cores()).map(|_| scope.spawn(worker)).collect();
            handles
                .into_iter()
                .map(|handle| handle.join().unwrap_or_else(|_| bail!("a compile thread panicked")))
                .collect()
        });
        bar.finish_and_clear();
        Ok(results.into_iter().collect::<Result<Vec<_>>>()?.concat())
    }

    /// Compiles chunks from the shared queue until none is left.
    fn work(
        &self,
        dir: &Path,
        chunks: &[Chunk],
        next: &AtomicUsize,
        bar: &ProgressBar,
    ) -> Result<Vec<PathBuf>> {
        let mut objects = Vec::new();
        while let Some(chunk) = chunks.get(next.fetch_add(1, Ordering::Relaxed)) {
            objects.extend(self.compile_chunk(dir, chunk)?);
            bar.inc(1);
        }
        Ok(objects)
    }

    /// Compiles the chunk as one translation unit, or its parts separately if that fails.
    fn compile_chunk(&self, dir: &Path, chunk: &Chunk) -> Result<Vec<PathBuf>> {
        let name = &chunk.name;
        match self.compile_unit(dir, name, &chunk.parts.concat(), &chunk.flags) {
            Ok(object) => Ok(vec![object]),
            Err(error) => {
                crate::progress::print_line(&format!("RocksDB: {name} is compiled file by file: {error:#}"));
                let single = |(index, part): (usize, &String)| {
                    self.compile_unit(dir, &format!("{name}-{index}"), part, &chunk.flags)
                };
                chunk.parts.iter().enumerate().map(single).collect()
            }
        }
    }

    fn compile_unit(&self, dir: &Path, name: &str, text: &str, flags: &[&str]) -> Result<PathBuf> {
        let object = dir.join(format!("{name}.o"));
        if object.exists() {
            // Reuse the object from an interrupted build.
            return Ok(object);
        }
        let unit = dir.join(format!("{name}.cc"));
        fs::write(&unit, text)?;
        let temp_file = dir.join(format!("{name}.unfinished"));
        let output = self
            .compiler()
            .args(flags)
            .arg(format!("-ffile-prefix-map={}=rocksdb-chunks", dir.display()))
            .arg("-o")
            .arg(&temp_file)
            .arg(&unit)
            .output()
            .context("c++ cannot be started")?;
        fs::remove_file(&unit)?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            let first = errors.lines().find(|line| line.contains("error")).unwrap_or("no reason given");
            bail!("{first}");
        }
        fs::rename(&temp_file, &object)?;
        Ok(object)
    }

    fn compiler(&self) -> Command {
        let mut compiler = Command::new("c++");
        compiler.current_dir(&self.root);
        compiler.args(["-c", "-std=c++20", "-fPIC", "-ffunction-sections", "-fdata-sections", "-w"]);
        compiler.args(["-include", "cstdint"]);
        // RocksDB's messages contain source paths, which must not depend on the build directory.
        compiler.arg(format!("-ffile-prefix-map={}=librocksdb-sys", self.root.display()));
        compiler.args(DEFINES.map(|define| format!("-D{define}")));
        compiler.args(["-Irocksdb/include", "-Irocksdb", "-I."]).arg("-I").arg(&self.lz4);
        compiler
    }
}

fn cores() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// Archives the objects into the library, which is created atomically.
fn archive(dir: &Path, objects: &[PathBuf]) -> Result<()> {
    let temp_file = dir.join("unfinished.a");
    if temp_file.exists() {
        fs::remove_file(&temp_file)?;
    }
    workspace::run(Command::new("ar").arg("crs").arg(&temp_file).args(objects))?;
    fs::rename(&temp_file, dir.join(LIBRARY))?;
    Ok(())
}
