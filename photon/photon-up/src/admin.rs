//! Runs the operator's commands against the cloud of a folder, whatever context the user has chosen.

mod chainfire;

use std::{
    env, fs,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::output::remark;

use crate::{
    binaries::{Binaries, Servers},
    files::private_folder,
    layout::{Database, Layout},
    paths::Paths,
    plan::plan,
    process::Process,
    readiness,
};

/// How long FlareDB may take to open its data.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// A private folder for one backup or restore, inside the cloud's own. It is removed when this is dropped.
#[derive(Debug)]
pub struct Workspace {
    pub(crate) place: Paths,
    pub(crate) servers: Servers,
    binaries: Binaries,
    _lock: fs::File,
}

/// The operator of a cloud.
#[derive(Debug)]
pub struct Admin {
    /// The cloud.
    pub layout: Layout,
    binaries: Binaries,
    context: PathBuf,
    /// Database nodes that run only for this operator.
    databases: Vec<Process>,
}

impl Workspace {
    const FOLDER: &str = "backup.tmp";

    /// Waits until no other backup or restore runs in the cloud's folder.
    ///
    /// # Errors
    /// When that cannot be written.
    pub fn open(data: Option<&Path>, servers: Servers) -> Result<Self> {
        let place = Paths::find(data)?;
        let lock = fs::create_dir_all(&place.data).and_then(|()| fs::File::open(&place.data));
        let lock = lock.with_context(|| format!("{} cannot be opened", place.data.display()))?;
        if lock.try_lock().is_err() {
            remark("waiting for another backup or restore to end");
            lock.lock()?;
        }
        let folder = place.data.join(Self::FOLDER);
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        private_folder(&folder)?;
        Ok(Self {
            binaries: Binaries::link(&folder, &env::current_exe()?, servers)?,
            place,
            servers,
            _lock: lock,
        })
    }

    /// The cloud's data folder.
    pub fn data(&self) -> &Path {
        &self.place.data
    }

    /// A place for a temporary file or folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.place.data.join(Self::FOLDER).join(name)
    }

    /// Whether the folder belongs to a node of some cloud.
    pub fn has_cloud(&self) -> bool {
        self.place.pki().join("ca.crt").exists()
    }

    /// The operator of the cloud in the folder.
    ///
    /// # Errors
    /// When this is no voter.
    pub fn admin(&self) -> Result<Admin> {
        ensure!(
            self.place.papers().authority_key().exists(),
            "{} holds no voter of a cloud; run this on a voter, as the user of `photon up` and with the same --data",
            self.data().display()
        );
        self.admin_of(plan(&self.place, None)?, "context.toml")
    }

    fn admin_of(&self, layout: Layout, context: &str) -> Result<Admin> {
        let admin = Admin {
            layout,
            binaries: self.binaries.clone(),
            context: self.path(context),
            databases: Vec::new(),
        };
        admin.run("photon", &admin.layout.context_command("local"))?;
        Ok(admin)
    }

    /// Starts an empty FlareDB on loopback, which no service knows.
    ///
    /// # Errors
    /// When it does not start.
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
        let admin = self.admin_of(layout, "scratch.toml")?;
        drop(listeners);
        admin.with_database(&["--set", "storage.memory_bytes=67108864"])
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(self.path("")) {
            remark(&format!("{} holds keys, and was not removed: {error}", self.path("").display()));
        }
    }
}

impl Admin {
    /// Runs `photon`, `flaredb` or `chainfire`, and returns what it has printed.
    ///
    /// # Errors
    /// What it has said, if it fails.
    pub fn run<A: AsRef<std::ffi::OsStr>>(&self, program: &str, arguments: &[A]) -> Result<String> {
        let mut command = Command::new(self.binaries.path(program));
        self.binaries.output(program, command.args(arguments).env_clear().env("PHOTON_CONFIG", &self.context))
    }

    /// Runs `snapshot save` or `snapshot restore` of a store.
    ///
    /// # Errors
    /// As [`Admin::run`].
    pub fn snapshot(&self, store: &str, verb: &str, file: &Path) -> Result<()> {
        self.run(store, &["--timeout-s", "60", "snapshot", verb, &file.to_string_lossy()]).map(drop)
    }

    /// Replaces everything in FlareDB by a snapshot.
    ///
    /// # Errors
    /// As [`Admin::run`]. The database may be empty then.
    pub fn replace_records(&self, snapshot: &Path) -> Result<()> {
        self.delete_records()?;
        self.snapshot("flaredb", "restore", snapshot)
    }

    /// Deletes everything in FlareDB, so that it accepts a snapshot.
    pub fn delete_records(&self) -> Result<()> {
        let listed = self.run("flaredb", &["--output", "json", "namespace", "list"])?;
        for namespace in serde_json::from_str::<Vec<serde_json::Value>>(&listed)? {
            let name = namespace["name"].as_str().context("a namespace has no name")?;
            self.run("flaredb", &["--timeout-s", "60", "namespace", "delete", "--yes", "--", name])?;
        }
        Ok(())
    }

    /// Whether this node's FlareDB runs, ready or not.
    pub fn is_running(&self) -> bool {
        self.layout.databases.iter().any(|node| readiness::is_listening(node.admin_port))
    }

    /// Starts this node's FlareDB alone, until the operator is dropped.
    pub(crate) fn with_database(mut self, options: &[&str]) -> Result<Self> {
        let mut processes = self.layout.processes().into_iter();
        let mut node =
            processes.find(|process| process.binary == "flaredb").context("this node has no FlareDB")?;
        node.arguments.extend(options.iter().map(|option| (*option).to_owned()));
        let mut process =
            Process::start(&self.binaries.path("flaredb").to_string_lossy(), &node.arguments, &node.log)?;
        let started = Instant::now();
        // A new cluster takes snapshots of the newest format only once it has switched to that.
        let label = self.layout.data_folders(&node.name).0.join("identity.json");
        while !fs::read_to_string(&label).is_ok_and(|label| label.contains("format"))
            || self.run("flaredb", &["namespace", "list"]).is_err()
        {
            let is_starting = process.ended()?.is_none() && started.elapsed() < START_TIMEOUT;
            ensure!(is_starting, "FlareDB did not start. Last log lines:\n{}", process.last_words());
            sleep(Duration::from_millis(100));
        }
        self.databases.push(process);
        Ok(self)
    }
}
