//! Compiles RocksDB once per host and version.
//!
//! The sources come from `librocksdb-sys`, so nothing else is downloaded and the version matches Cargo.lock.
//! Its 340 files spend most of their compile time parsing the same headers, so they are combined into chunks
//! (a unity build), which takes 10 CPU-minutes instead of 25. Cargo finds the library through
//! `ROCKSDB_LIB_DIR`. Without that variable, a plain `cargo build` compiles the bundled sources itself.

use std::{
    fmt::Write as _,
    fs,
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

/// Name of the library in [`folder`].
pub(crate) const LIBRARY: &str = "librocksdb.a";

/// Files in one chunk. Larger chunks take more than 1.5 GB of memory each.
const CHUNK_FILES: usize = 16;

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

/// Returns the cache directory for the version in Cargo.lock.
pub(crate) fn library_dir(metadata: &Metadata) -> Result<PathBuf> {
    let version = &workspace::package(metadata, "librocksdb-sys")?.version;
    Ok(xtask::cache::dir()?.join("rocksdb").join(version.to_string()))
}

/// Compiles the library unless it is cached.
pub(crate) fn build() -> Result<()> {
    let metadata = workspace::metadata()?;
    let dir = library_dir(&metadata)?;
    fs::create_dir_all(&dir).with_context(|| format!("{} cannot be created", dir.display()))?;
    // Concurrent builds would write the same files.
    let lock = fs::File::create(dir.join("lock"))?;
    lock.lock()?;
    if dir.join(LIBRARY).exists() {
        return Ok(());
    }
    let sources = Sources::find(&metadata)?;
    let mut objects = sources.compile(&dir)?;
    // The threads finish in arbitrary order, so sort for a reproducible archive.
    objects.sort();
    archive(&dir, &objects)?;
    for object in objects {
        fs::remove_file(object)?;
    }
    Ok(())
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

    fn compile(&self, dir: &Path) -> Result<Vec<PathBuf>> {
        let chunks: Vec<_> = self.files.chunks(CHUNK_FILES).collect();
        let bar = crate::progress::bar("compiling RocksDB, once for this machine", chunks.len());
        let next = AtomicUsize::new(0);
        let workers = thread::available_parallelism().map_or(1, NonZero::get);
        let results: Vec<Result<Vec<PathBuf>>> = thread::scope(|scope| {
            let worker = || self.work(dir, &chunks, &next, &bar);
            let handles: Vec<_> = (0..workers).map(|_| scope.spawn(worker)).collect();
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
        chunks: &[&[String]],
        next: &AtomicUsize,
        bar: &ProgressBar,
    ) -> Result<Vec<PathBuf>> {
        let mut objects = Vec::new();
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let Some(files) = chunks.get(number) else { return Ok(objects) };
            objects.extend(self.compile_chunk(dir, number, files)?);
            bar.inc(1);
        }
    }

    /// Compiles `files` as one translation unit, or separately if that fails.
    fn compile_chunk(&self, dir: &Path, number: usize, files: &[String]) -> Result<Vec<PathBuf>> {
        match self.compile_unit(dir, &format!("chunk-{number}"), files) {
            Ok(object) => Ok(vec![object]),
            Err(error) => {
                crate::progress::print_line(&format!(
                    "RocksDB: chunk {number} is compiled file by file: {error:#}"
                ));
                let single = |(index, file): (usize, &String)| {
                    self.compile_unit(dir, &format!("chunk-{number}-{index}"), std::slice::from_ref(file))
                };
                files.iter().enumerate().map(single).collect()
            }
        }
    }

    fn compile_unit(&self, dir: &Path, name: &str, files: &[String]) -> Result<PathBuf> {
        let object = dir.join(format!("{name}.o"));
        if object.exists() {
            // Reuse the object from an interrupted build.
            return Ok(object);
        }
        let unit = dir.join(format!("{name}.cc"));
        let mut text = String::new();
        for file in files {
            writeln!(text, "#include \"{}\"", self.root.join(file).display())?;
        }
        fs::write(&unit, text)?;
        let temp_file = dir.join(format!("{name}.unfinished"));
        let output = self
            .compiler()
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
        compiler.args(["-c", "-std=c++20", "-O2", "-fPIC", "-ffunction-sections", "-fdata-sections", "-w"]);
        compiler.args(["-include", "cstdint"]);
        // RocksDB's messages contain source paths, which must not depend on the build directory.
        compiler.arg(format!("-ffile-prefix-map={}=librocksdb-sys", self.root.display()));
        if cfg!(target_arch = "x86_64") {
            // Checksums are slow without these instructions, which every x86-64 server of the last fifteen
            // years has.
            compiler.args(["-msse4.2", "-mpclmul"]);
        }
        compiler.args(DEFINES.map(|define| format!("-D{define}")));
        compiler.args(["-Irocksdb/include", "-Irocksdb", "-I."]).arg("-I").arg(&self.lz4);
        compiler
    }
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
