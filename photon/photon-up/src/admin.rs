//! Runs admin commands against the cloud in a data directory, regardless of the user's current context.

mod chainfire;
mod services;

use std::{
    env, fs,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::Command,
    sync::Mutex,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use photon_runtime::{
    operator::{Context, Contexts},
    output::remark,
};

use crate::{
    binaries::{Binaries, Servers},
    files::create_private_dir,
    layout::{Database, Layout},
    paths::Paths,
    plan::plan,
    process::{Process, configure_child_signals},
    readiness,
};

/// How long FlareDB may take to open its data.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const SHARED_SLOTS: usize = 64;

/// A private temporary directory for one backup or restore, inside the data directory. Removed on drop.
#[derive(Debug)]
pub struct Workspace {
    pub(crate) paths: Paths,
    pub(crate) servers: Servers,
    binaries: Binaries,
    dir: PathBuf,
    lock: fs::File,
}

/// Runs commands against a cloud with operator credentials.
#[derive(Debug)]
pub struct Admin {
    /// The cloud's layout.
    pub layout: Layout,
    binaries: Binaries,
    context: PathBuf,
    /// Temporary services by binary, which stop before the databases.
    services: Mutex<Vec<(&'static str, Process)>>,
    /// Database processes started by this handle. They stop when it is dropped.
    databases: Vec<Process>,
}

impl Workspace {
    const DIR_NAME: &str = "backup.tmp";

    /// Creates the workspace, first waiting for any other backup or restore in the data directory to finish.
    ///
    /// # Errors
    /// If the data directory cannot be written.
    pub fn open(data: Option<&Path>, servers: Servers) -> Result<Self> {
        let paths = Paths::find(data)?;
        let lock = fs::create_dir_all(&paths.data).and_then(|()| fs::File::open(&paths.data));
        let lock = lock.with_context(|| format!("{} cannot be opened", paths.data.display()))?;
        if lock.try_lock().is_err() {
            remark("waiting for another backup or restore to end");
            lock.lock()?;
        }
        let dir = paths.data.join(Self::DIR_NAME);
        Self::create(paths, servers, dir, lock)
    }

    fn create(paths: Paths, servers: Servers, dir: PathBuf, lock: fs::File) -> Result<Self> {
        if dir.exists() {
            fs::remove_dir_all(&dir)?;
        }
        create_private_dir(&dir)?;
        let binaries = Binaries::link(&dir, &env::current_exe()?, servers)?;
        Ok(Self { paths, servers, binaries, dir, lock })
    }

    /// Creates a workspace for a command that may run beside a backup or restore.
    ///
    /// # Errors
    /// If the data directory cannot be written, or 64 such commands are running.
    pub fn open_unlocked(data: Option<&Path>, servers: Servers) -> Result<Self> {
        let paths = Paths::find(data)?;
        // Slots are reused, so the next command removes the files of a killed one.
        for slot in 0..SHARED_SLOTS {
            let slot_dir = paths.data.join(format!("{}.{slot}", Self::DIR_NAME));
            create_private_dir(&slot_dir)?;
            let lock = fs::File::open(&slot_dir)?;
            if lock.try_lock().is_ok() {
                return Self::create(paths, servers, slot_dir.join("files"), lock);
            }
        }
        bail!("{SHARED_SLOTS} backup commands are running in {}; wait for one to end", paths.data.display())
    }

    /// Removes the files and releases the lock. The caller must then end the process, whose lock would otherwise
    /// last as long as any thread is stuck in the kernel.
    pub fn abandon(&self) {
        self.remove_files();
        if let Err(error) = self.lock.unlock() {
            remark(&format!("cannot unlock {}: {error}", self.data().display()));
        }
    }

    fn remove_files(&self) {
        if let Err(error) = fs::remove_dir_all(self.path("")) {
            remark(&format!("{} holds keys, and was not removed: {error}", self.path("").display()));
        }
    }

    /// Returns the cloud's data directory.
    pub fn data(&self) -> &Path {
        &self.paths.data
    }

    /// Returns the path for a temporary file or directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Returns true if the data directory already belongs to a cloud.
    pub fn has_cloud(&self) -> bool {
        self.paths.pki().join("ca.crt").exists()
    }

    /// Returns an admin handle for the cloud in the data directory.
    ///
    /// # Errors
    /// If this node is not a voter.
    pub fn admin(&self) -> Result<Admin> {
        ensure!(
            self.paths.credential_store().authority_key().exists(),
            "{} is not the data directory of a voter; run this on a voter, as the user of `photon up` and with the same --data",
            self.data().display()
        );
        self.admin_for_layout(plan(&self.paths, None)?, "context.toml")
    }

    fn admin_for_layout(&self, layout: Layout, context: &str) -> Result<Admin> {
        let admin = Admin {
            layout,
            binaries: self.binaries.clone(),
            context: self.path(context),
            services: Mutex::default(),
            databases: Vec::new(),
        };
        admin.run("photon", &admin.layout.context_command("local"))?;
        Ok(admin)
    }

    /// Starts an empty temporary FlareDB on loopback. No service connects to it.
    ///
    /// # Errors
    /// If FlareDB does not start.
    pub fn scratch(&self) -> Result<Admin> {
        let listeners =
            [TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?, TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?];
        let node = Database {
            id: 1,
            port: listeners[0].local_addr()?.port(),
            admin_port: listeners[1].local_addr()?.port(),
        };
        let layout = Layout { databases: vec![node], ..Layout::empty(&self.path("scratch")) };
        for command in layout.credential_commands() {
            self.binaries.run("photon", &command)?;
        }
        layout.write_configs()?;
        let admin = self.admin_for_layout(layout, "scratch.toml")?;
        drop(listeners);
        admin.with_database(&["--set", "storage.memory_bytes=67108864"])
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        self.remove_files();
    }
}

impl Admin {
    /// Returns the operator's context for this cloud.
    pub fn context(&self) -> Result<Context> {
        let contexts = Contexts::read(&self.context)?;
        let (_, context) = contexts.select(None)?;
        Ok(context.clone())
    }

    /// Runs `photon`, `flaredb` or `chainfire` and returns its stdout.
    ///
    /// # Errors
    /// If the program fails. The error contains its stderr.
    pub fn run<A: AsRef<std::ffi::OsStr>>(&self, program: &str, arguments: &[A]) -> Result<String> {
        let mut command = Command::new(self.binaries.path(program));
        // A command that outlived a killed restore would race with the next attempt.
        configure_child_signals(&mut command);
        self.binaries.output(program, command.args(arguments).env_clear().env("PHOTON_CONFIG", &self.context))
    }

    /// Runs `snapshot save` or `snapshot restore` for `store`, which is `flaredb` or `chainfire`.
    pub fn snapshot(&self, store: &str, action: &str, file: &Path) -> Result<()> {
        self.run(store, &["--timeout-s", "60", "snapshot", action, &file.to_string_lossy()]).map(drop)
    }

    /// Replaces the contents of FlareDB with a snapshot. A failure may leave the database empty.
    pub fn replace_records(&self, snapshot: &Path) -> Result<()> {
        self.delete_records()?;
        self.snapshot("flaredb", "restore", snapshot)
    }

    /// Deletes everything in FlareDB, so that it accepts a snapshot.
    pub fn delete_records(&self) -> Result<()> {
        self.delete_namespaces(|_| true)
    }

    /// Deletes the FlareDB namespaces whose names match.
    pub fn delete_namespaces(&self, matches: fn(&str) -> bool) -> Result<()> {
        let listing = self.run("flaredb", &["--output", "json", "namespace", "list"])?;
        for namespace in serde_json::from_str::<Vec<serde_json::Value>>(&listing)? {
            let name = namespace["name"].as_str().context("a namespace has no name")?;
            if matches(name) {
                self.run("flaredb", &["--timeout-s", "60", "namespace", "delete", "--yes", "--", name])?;
            }
        }
        Ok(())
    }

    /// Returns true if this node's FlareDB is running, even if it is not ready.
    pub fn is_running(&self) -> bool {
        self.layout.databases.iter().any(|node| readiness::is_listening(node.admin_port))
    }

    /// Starts only this node's FlareDB, which runs until this handle is dropped.
    pub(crate) fn with_database(mut self, options: &[&str]) -> Result<Self> {
        let mut processes = self.layout.processes().into_iter();
        let mut node =
            processes.find(|process| process.binary == "flaredb").context("this node has no FlareDB")?;
        node.arguments.extend(options.iter().map(|option| (*option).to_owned()));
        let mut command = Command::new(self.binaries.path("flaredb"));
        // Records keep the time that they had left, however long the restore takes.
        command.args(&node.arguments).env("PHOTON_HOLD_EXPIRY", "1");
        let mut process = Process::spawn(command, &node.log)?;
        let started = Instant::now();
        // A new cluster accepts snapshots in the newest format only after it has upgraded to that format.
        let identity_file = self.layout.data_dirs(&node.name).0.join("identity.json");
        while !fs::read_to_string(&identity_file).is_ok_and(|identity| identity.contains("format"))
            || self.run("flaredb", &["namespace", "list"]).is_err()
        {
            let is_starting = process.ended()?.is_none() && started.elapsed() < START_TIMEOUT;
            ensure!(is_starting, "FlareDB did not start. Last log lines:\n{}", process.log_tail());
            sleep(Duration::from_millis(100));
        }
        self.databases.push(process);
        Ok(self)
    }
}
