//! Notifies channels when a problem begins and ends.
//!
//! The channels and the [ledger](ledger::Ledger) of deliveries are records, so that any voter can continue with
//! the same IDs. Each voter also has them in memory and in a file, from which it works without quorum.

mod channel;
mod ledger;
mod mail;
mod webhook;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use metadata_store::{Entity, MetadataStore, StoreError, Version, encode};
use parking_lot::Mutex;
use photon_join_proto::cloud::{AddChannelRequest, NotificationChannel};
use photon_records::unix_ms;
use photon_runtime::{Condition, Context, WholeFile, errors::chain};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::{Instant, timeout},
};
use tonic::Status;

use self::{
    channel::Channel,
    ledger::{Event, Ledger},
};
use super::problems::Round;
use crate::server::spawn_until_shutdown;

const CHANNELS_KEY: &str = photon_projects::layout::control::CHANNELS;
const LEDGER_KEY: &str = photon_projects::layout::control::LEDGER;
const STATE_FILE: &str = "notifications.json";
const CHANNELS_MAX: usize = 16;
/// How long a notification waits for the database or the disk, either of which may be the problem.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a channel may keep starting deliveries in one round.
const DELIVERY_WINDOW: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// How long a new process may need to find a problem again.
const WARM_UP: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Channels {
    by_name: BTreeMap<String, Channel>,
}

impl Entity for Channels {
    const KIND: &'static str = "NotificationChannels";
    const SCHEMA: u32 = 1;
}

/// This voter's copy of the records.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct State {
    channels: Channels,
    ledger: Ledger,
    /// The ledger as it was last read from or written to the database.
    shared_ledger: Ledger,
}

/// The notification channels of the cloud.
#[derive(Debug, Clone)]
pub(crate) struct Notifications {
    store: Arc<dyn MetadataStore>,
    state: Arc<Mutex<State>>,
    node: String,
}

impl Notifications {
    pub(crate) fn start(
        store: Arc<dyn MetadataStore>,
        state_dir: &Path,
        node: &str,
        rounds: watch::Receiver<Option<Arc<Round>>>,
        context: &Context,
    ) -> Self {
        let path = state_dir.join(STATE_FILE);
        let saved: State = serde_json::from_slice(&fs::read(&path).unwrap_or_default()).unwrap_or_default();
        let this = Self { store, state: Arc::new(Mutex::new(saved.clone())), node: node.to_owned() };
        let file = StateFile { path, saved, writing: None };
        let notice = context.health.notice("notification-failed");
        spawn_until_shutdown(context, "notifications", this.clone().run(rounds, file, notice));
        this
    }

    pub(crate) async fn add(&self, request: AddChannelRequest) -> Result<NotificationChannel, Status> {
        let name = request.name.clone();
        let channel = Channel::new(request).map_err(Status::invalid_argument)?;
        self.edit_channels(|channels| match channels.insert(name.clone(), channel.clone()) {
            Some(_) => Err(Status::already_exists(format!("channel {name:?} exists; remove it first"))),
            None if channels.len() > CHANNELS_MAX => {
                Err(Status::resource_exhausted(format!("a cloud has at most {CHANNELS_MAX} channels")))
            }
            None => Ok(()),
        })
        .await?;
        Ok(self.describe(&name, &channel))
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), Status> {
        self.edit_channels(|channels| channels.remove(name).map(drop).ok_or_else(|| not_found(name))).await
    }

    pub(crate) async fn list(&self) -> Vec<NotificationChannel> {
        self.channels().await.iter().map(|(name, channel)| self.describe(name, channel)).collect()
    }

    pub(crate) async fn test(&self, name: &str) -> Result<(), Status> {
        let channel = self.channels().await.remove(name).ok_or_else(|| not_found(name))?;
        channel.send(&Event::test(&self.node, unix_ms())).await.map_err(Status::failed_precondition)
    }

    fn describe(&self, name: &str, channel: &Channel) -> NotificationChannel {
        let state = self.state.lock();
        NotificationChannel {
            name: name.to_owned(),
            server: channel.server(),
            to: channel.to.clone(),
            pending: state.ledger.pending(name).len().try_into().unwrap_or(u32::MAX),
            error: state.ledger.failures.get(name).cloned().unwrap_or_default(),
        }
    }

    async fn edit_channels(
        &self,
        edit: impl Fn(&mut BTreeMap<String, Channel>) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let unavailable = |error: StoreError| Status::unavailable(chain(&error).to_string());
        loop {
            let (mut channels, version) = self.read::<Channels>(CHANNELS_KEY).await.map_err(unavailable)?;
            edit(&mut channels.by_name)?;
            let value = encode(&channels).map_err(unavailable)?;
            match self.store.compare_and_set(CHANNELS_KEY, version, value).await {
                Err(StoreError::Conflict { .. }) => {}
                Err(error) => return Err(unavailable(error)),
                Ok(_) => {
                    self.state.lock().channels = channels;
                    return Ok(());
                }
            }
        }
    }

    /// Returns the current channels or, without quorum, the last known ones.
    async fn channels(&self) -> BTreeMap<String, Channel> {
        if let Ok(Ok((channels, _))) = timeout(STORAGE_TIMEOUT, self.read(CHANNELS_KEY)).await {
            self.state.lock().channels = channels;
        }
        self.state.lock().channels.by_name.clone()
    }

    async fn read<T: Entity + Default>(&self, key: &str) -> Result<(T, Version), StoreError> {
        match self.store.get(key, Version::ABSENT).await? {
            Some(record) => Ok((record.decode()?, record.version)),
            None => Ok((T::default(), Version::ABSENT)),
        }
    }

    async fn run(
        self,
        mut rounds: watch::Receiver<Option<Arc<Round>>>,
        mut file: StateFile,
        notice: Condition,
    ) {
        let started = Instant::now();
        let mut seen = BTreeSet::new();
        let mut retries = BTreeMap::new();
        while rounds.changed().await.is_ok() {
            let (channels, _) = tokio::join!(self.channels(), timeout(STORAGE_TIMEOUT, self.synchronize()));
            let Some(round) = rounds.borrow_and_update().clone() else { continue };
            let is_warm = started.elapsed() >= WARM_UP;
            if !is_warm {
                seen.extend(round.problems.iter().map(|problem| problem.id.clone()));
            }
            if round.is_sender {
                {
                    let ledger = &mut self.state.lock().ledger;
                    ledger.observe(&round.problems, |id| is_warm || seen.contains(id), &self.node, unix_ms());
                    ledger.address(&channels.keys().cloned().collect());
                }
                // An ID is stored before it is sent, so that a repetition has the same one.
                self.persist(&mut file).await;
                retries.retain(|name, due| channels.contains_key(name) && *due > Instant::now());
                let due = channels.iter().filter(|(name, _)| !retries.contains_key(*name));
                let deliveries: Vec<_> = due.map(|(name, channel)| self.deliver(name, channel)).collect();
                for name in join_all(deliveries).await.into_iter().flatten() {
                    retries.insert(name, Instant::now() + RETRY_INTERVAL);
                }
            }
            self.persist(&mut file).await;
            self.report_failures(&notice);
        }
    }

    fn report_failures(&self, notice: &Condition) {
        let failures = self.state.lock().ledger.failures.clone();
        let reasons: Vec<_> = failures.iter().map(|(name, error)| format!("{name} ({error})")).collect();
        if reasons.is_empty() {
            notice.ok();
        } else {
            let problem = format!("notifications do not reach {}", reasons.join(", "));
            notice.warn(problem, "repair the receiver and run `photon notify test`, or remove the channel");
        }
    }

    /// Sends a channel's notifications in order. Returns the channel's name if one fails.
    async fn deliver(&self, name: &str, channel: &Channel) -> Option<String> {
        let started = Instant::now();
        let events = self.state.lock().ledger.pending(name);
        for event in events {
            if let Err(error) = channel.send(&event).await {
                if self.state.lock().ledger.failures.insert(name.to_owned(), error.clone()).is_none() {
                    tracing::warn!(channel = name, error, "a notification was not delivered");
                }
                return Some(name.to_owned());
            }
            self.state.lock().ledger.confirm(name, &event);
            if started.elapsed() > DELIVERY_WINDOW {
                break;
            }
        }
        self.state.lock().ledger.failures.remove(name);
        None
    }

    /// Saves changes as far as possible. What fails is tried again in the next round.
    async fn persist(&self, file: &mut StateFile) {
        let state = self.state.lock().clone();
        if state.ledger != state.shared_ledger && state != file.saved {
            timeout(STORAGE_TIMEOUT, self.synchronize()).await.ok();
        }
        let state = self.state.lock().clone();
        timeout(STORAGE_TIMEOUT, file.save(state)).await.ok();
    }

    /// Takes other voters' changes of the ledger from the database, and writes this voter's to it.
    async fn synchronize(&self) -> Result<(), StoreError> {
        let (stored, version) = self.read::<Ledger>(LEDGER_KEY).await?;
        let merged = {
            let mut state = self.state.lock();
            state.ledger = Ledger::merge(&state.shared_ledger, &state.ledger, &stored);
            state.shared_ledger = stored.clone();
            state.ledger.clone()
        };
        if merged != stored {
            self.store.compare_and_set(LEDGER_KEY, version, encode(&merged)?).await?;
            self.state.lock().shared_ledger = merged;
        }
        Ok(())
    }
}

/// The file with a voter's [`State`].
struct StateFile {
    path: PathBuf,
    saved: State,
    /// A write that may outlast [`Self::save`], if the disk hangs.
    writing: Option<JoinHandle<io::Result<State>>>,
}

impl StateFile {
    async fn save(&mut self, state: State) {
        if self.writing.is_none() && state != self.saved {
            let path = self.path.clone();
            self.writing = Some(spawn_blocking(move || {
                let file = WholeFile::create(&path)?;
                file.file()?.write_all(&serde_json::to_vec(&state)?)?;
                file.finish().map(|()| state)
            }));
        }
        if let Some(writing) = &mut self.writing {
            match writing.await.unwrap_or_else(|error| Err(error.into())) {
                Ok(state) => self.saved = state,
                Err(error) => tracing::warn!(%error, "cannot save the state of notifications"),
            }
            self.writing = None;
        }
    }
}

fn not_found(name: &str) -> Status {
    Status::not_found(format!("there is no channel {name:?}; see: photon notify list"))
}
