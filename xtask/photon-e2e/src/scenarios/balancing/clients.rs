//! HTTP clients that send requests continuously. Any failed request fails the scenario.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{s3::Connection, wait::wait_for};

/// Half of the clients use keep-alive, and the others connect for each request.
const CLIENTS: usize = 8;
/// The delay between a client's requests.
const PAUSE: Duration = Duration::from_millis(2);
/// Generous, because the host may be busy with other tests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(20);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: web.example\r\n\r\n";

/// A set of running clients.
pub(in crate::scenarios) struct Clients {
    shared: Arc<Shared>,
    tasks: JoinSet<Result<()>>,
}

struct Shared {
    address: String,
    stop: AtomicBool,
    /// The number of responses from each member.
    response_counts: Mutex<BTreeMap<String, u64>>,
}

impl Clients {
    /// Starts the clients against a loopback port.
    pub(in crate::scenarios) fn start(port: u16) -> Self {
        let shared = Arc::new(Shared {
            address: format!("127.0.0.1:{port}"),
            stop: AtomicBool::new(false),
            response_counts: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for client in 0..CLIENTS {
            let shared = Arc::clone(&shared);
            tasks.spawn(async move { shared.run_client(client.is_multiple_of(2)).await });
        }
        Self { shared, tasks }
    }

    /// Waits for a new response from each of the named members.
    pub(in crate::scenarios) async fn wait_for_responses_from(&mut self, names: &[&str]) -> Result<()> {
        let before = self.shared.response_counts();
        let shared = &self.shared;
        let tasks = &mut self.tasks;
        let has_progressed = async || {
            if let Some(exit) = tasks.try_join_next() {
                return Some(exit.map_err(anyhow::Error::from).flatten());
            }
            let now = shared.response_counts();
            names.iter().all(|name| now.get(*name) > before.get(*name)).then_some(Ok(()))
        };
        wait_for("responses from the expected members", PROGRESS_TIMEOUT, has_progressed).await?
    }

    /// Stops the clients and returns the number of responses. Fails if any request failed.
    pub(in crate::scenarios) async fn stop(mut self) -> Result<u64> {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(exit) = self.tasks.join_next().await {
            exit??;
        }
        Ok(self.shared.response_counts().values().sum())
    }
}

impl Shared {
    fn response_counts(&self) -> BTreeMap<String, u64> {
        self.response_counts.lock().clone()
    }

    fn count(&self, name: String) {
        *self.response_counts.lock().entry(name).or_default() += 1;
    }

    async fn run_client(&self, keeps_connection: bool) -> Result<()> {
        let mut connection = Connection::open(&self.address).await?;
        while !self.stop.load(Ordering::Relaxed) {
            let result = timeout(REQUEST_TIMEOUT, request_member_name(&mut connection)).await;
            let result = result.context("a request timed out")?;
            let (name, will_close) = result.context("a request failed")?;
            self.count(name);
            if will_close || !keeps_connection {
                connection = Connection::open(&self.address).await?;
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }
}

/// Sends a request. Returns the responding member's name, and whether the server will close the connection.
pub(super) async fn request_member_name(connection: &mut Connection) -> Result<(String, bool)> {
    connection.send(REQUEST).await?;
    let response = connection.read_response().await?.expect_status(200)?;
    let will_close = response.header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close"));
    Ok((String::from_utf8(response.data)?, will_close))
}
