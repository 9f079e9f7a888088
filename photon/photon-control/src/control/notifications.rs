//! Notifies channels when a problem begins and ends, and calls heartbeats while there is no error.
//!
//! The channels and the [ledger](ledger::Ledger) of deliveries are records, so that any voter can continue with
//! the same IDs. Each voter also has them in memory and in a file, from which it works without quorum.

mod channel;
mod heartbeat;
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
use photon_runtime::{
    Condition, Context, WholeFile,
    advice::FixKind,
    errors::chain,
    feature_level::{FeatureGate, SECRET_ROTATION},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::{Instant, timeout},
};
use tonic::Status;

use self::{
    channel::Channel,
    heartbeat::{ACTIVATION_KEY, Activation},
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
    rounds: watch::Receiver<Option<Arc<Round>>>,
    gate: FeatureGate,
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
        let this = Self {
            store,
            state: Arc::new(Mutex::new(saved.clone())),
            node: node.to_owned(),
            rounds,
            gate: context.feature_gate(SECRET_ROTATION),
        };
        let file = StateFile { path, saved, writing: None };
        let notice = context.health.notice("notification-failed");
        spawn_until_shutdown(context, "notifications", this.clone().run(file, notice));
        this
    }

    pub(crate) async fn add(&self, request: AddChannelRequest) -> Result<NotificationChannel, Status> {
        let name = request.name.clone();
        let mut channel = Channel::new(request)?;
        if channel.is_heartbeat() {
            self.gate.require("a heartbeat").await?;
            channel.activation = Some(self.activate_heartbeats().await.map_err(unavailable)?);
        } else if channel.is_plain_mail() {
            self.gate.require("mail without TLS").await?;
        }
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
        if channel.is_heartbeat() {
            self.check_activation(&channel).await.map_err(Status::failed_precondition)?;
            self.check_health().map_err(Status::failed_precondition)?;
        }
        channel.send(&Event::test(&self.node, unix_ms())).await.map_err(Status::failed_precondition)
    }

    /// Returns the ID of the cloud's [`Activation`], which the first heartbeat creates.
    async fn activate_heartbeats(&self) -> Result<String, StoreError> {
        let new = Activation { id: format!("{:032x}", rand::random::<u128>()) };
        match self.store.compare_and_set(ACTIVATION_KEY, Version::ABSENT, encode(&new)?).await {
            Err(StoreError::Conflict { .. }) => Ok(self.read::<Activation>(ACTIVATION_KEY).await?.0.id),
            result => result.map(|_| new.id),
        }
    }

    /// Reads the record each time, because a voter's files may outlive a restore.
    async fn check_activation(&self, channel: &Channel) -> Result<(), String> {
        match timeout(STORAGE_TIMEOUT, self.read::<Activation>(ACTIVATION_KEY)).await {
            Ok(Ok((active, _))) if channel.activation.as_ref() == Some(&active.id) => Ok(()),
            Ok(Ok(_)) => Err(heartbeat::PAUSED.to_owned()),
            _ => Err("not called, because FlareDB does not answer".to_owned()),
        }
    }

    fn check_health(&self) -> Result<(), String> {
        heartbeat::check_health(self.rounds.borrow().as_deref())
    }

    fn describe(&self, name: &str, channel: &Channel) -> NotificationChannel {
        let withheld = self.check_health().err().filter(|_| channel.is_heartbeat());
        let state = self.state.lock();
        NotificationChannel {
            name: name.to_owned(),
            server: channel.server(),
            to: channel.to.clone(),
            pending: state.ledger.pending(name).len().try_into().unwrap_or(u32::MAX),
            error: state.ledger.failures.get(name).cloned().or(withheld).unwrap_or_default(),
        }
    }

    async fn edit_channels(
        &self,
        edit: impl Fn(&mut BTreeMap<String, Channel>) -> Result<(), Status>,
    ) -> Result<(), Status> {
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

    async fn run(self, mut file: StateFile, notice: Condition) {
        let started = Instant::now();
        let mut seen = BTreeSet::new();
        let mut rounds = self.rounds.clone();
        let mut pauses = BTreeMap::new();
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
                    ledger.failures.retain(|name, _| channels.contains_key(name));
                    let receivers = channels.iter().filter(|(_, channel)| !channel.is_heartbeat());
                    ledger.address(&receivers.map(|(name, _)| name.clone()).collect());
                }
                // An ID is stored before it is sent, so that a repetition has the same one.
                self.persist(&mut file).await;
                pauses.retain(|name, due| channels.contains_key(name) && *due > Instant::now());
                let due = channels.iter().filter(|(name, _)| !pauses.contains_key(*name));
                let deliveries: Vec<_> = due.map(|(name, channel)| self.serve(name, channel)).collect();
                pauses.extend(join_all(deliveries).await);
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
            let fix = FixKind::TestChannel.fix();
            let advice = format!("repair the receiver and run `{fix}`, or remove the channel");
            notice.warn_with_fix(problem, advice, fix);
        }
    }

    /// Contacts a channel if necessary, and records the outcome. Returns its name and when it is due again.
    async fn serve(&self, name: &str, channel: &Channel) -> (String, Instant) {
        let outcome = if !channel.is_heartbeat() {
            self.deliver(name, channel).await.map(|()| Duration::ZERO)
        } else if self.check_health().is_ok() {
            self.call_heartbeat(channel).await.map(|()| heartbeat::INTERVAL)
        } else {
            return (name.to_owned(), Instant::now());
        };
        let failures = &mut self.state.lock().ledger.failures;
        let has_failed_before = failures.remove(name).is_some();
        let pause = outcome.unwrap_or_else(|error| {
            if !has_failed_before {
                tracing::warn!(channel = name, error, "a notification was not delivered");
            }
            failures.insert(name.to_owned(), error);
            RETRY_INTERVAL
        });
        (name.to_owned(), Instant::now() + pause)
    }

    async fn call_heartbeat(&self, channel: &Channel) -> Result<(), String> {
        self.check_activation(channel).await?;
        channel.send(&Event::default()).await
    }

    /// Sends a channel's notifications in order, until one fails.
    async fn deliver(&self, name: &str, channel: &Channel) -> Result<(), String> {
        let started = Instant::now();
        let events = self.state.lock().ledger.pending(name);
        for event in events {
            channel.send(&event).await?;
            self.state.lock().ledger.confirm(name, &event);
            if started.elapsed() > DELIVERY_WINDOW {
                break;
            }
        }
        Ok(())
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

fn unavailable(error: StoreError) -> Status {
    Status::unavailable(chain(&error).to_string())
}

fn not_found(name: &str) -> Status {
    Status::not_found(format!("there is no channel {name:?}; see: photon notify list"))
}
