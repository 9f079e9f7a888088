//! Starts, kills and pauses the processes of a gossip cluster of either product, and observes membership
//! through their logs.

use std::{
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::Signal;

use crate::process::{Process, spawn};

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Recognizes membership events in a product's log lines.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogPatterns {
    /// Whether a line reports that the node joined or returned.
    pub(super) joined: fn(&str, &Node) -> bool,
    /// Whether a line reports that the node failed.
    pub(super) failed: fn(&str, &Node) -> bool,
    /// Text that appears in every failure report.
    pub(super) any_failed: &'static str,
}

/// One gossip process.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) name: String,
    /// The gossip address.
    pub(super) address: String,
    pub(super) command: Vec<String>,
    pub(super) log: PathBuf,
    process: Option<Process>,
}

/// A gossip cluster.
#[derive(Debug)]
pub(super) struct Swarm {
    pub(super) nodes: Vec<Node>,
    patterns: LogPatterns,
}

impl Node {
    pub(super) fn new(name: String, address: String, command: Vec<String>, log: PathBuf) -> Self {
        Self { name, address, command, log, process: None }
    }

    fn run(&mut self) -> Result<()> {
        self.process = Some(spawn(&self.command, &self.log)?);
        Ok(())
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let process = self.process.as_ref().context("the node is not running")?;
        process.signal(signal)
    }

    fn log_length(&self) -> Result<u64> {
        Ok(std::fs::metadata(&self.log)?.len())
    }

    /// Reads the log from byte offset `start`.
    fn log_since(&self, start: u64) -> Result<String> {
        let mut file = File::open(&self.log)?;
        file.seek(SeekFrom::Start(start))?;
        let mut text = Vec::new();
        file.read_to_end(&mut text)?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}

impl Swarm {
    /// Starts the nodes and waits until each has logged that all others joined.
    pub(super) async fn start(mut nodes: Vec<Node>, patterns: LogPatterns) -> Result<Self> {
        for node in &mut nodes {
            node.run()?;
        }
        let swarm = Self { nodes, patterns };
        for subject in 0..swarm.nodes.len() {
            let offsets = vec![0; swarm.nodes.len()];
            swarm
                .wait_for_all_to_log(subject, &offsets, patterns.joined)
                .await
                .context("the nodes did not discover each other")?;
        }
        Ok(swarm)
    }

    /// Kills a node with SIGKILL and returns the time until all others have logged its failure.
    pub(super) async fn kill(&mut self, victim: usize) -> Result<Duration> {
        let offsets = self.log_lengths()?;
        let killed_at = Instant::now();
        self.nodes[victim].process.take().context("the node is not running")?.kill_9()?;
        self.wait_for_all_to_log(victim, &offsets, self.patterns.failed).await?;
        Ok(killed_at.elapsed())
    }

    /// Restarts a node and waits until all others have logged its return.
    pub(super) async fn restart(&mut self, node: usize) -> Result<()> {
        let offsets = self.log_lengths()?;
        self.nodes[node].run()?;
        self.wait_for_all_to_log(node, &offsets, self.patterns.joined).await
    }

    /// Suspends a node for `duration`.
    pub(super) async fn stop_for(&self, node: usize, duration: Duration) -> Result<()> {
        self.nodes[node].signal(Signal::SIGSTOP)?;
        tokio::time::sleep(duration).await;
        self.nodes[node].signal(Signal::SIGCONT)
    }

    /// Counts the failure reports in all logs.
    pub(super) fn failures(&self) -> Result<usize> {
        self.lines_with(self.patterns.any_failed)
    }

    /// Counts the lines in all logs that contain `text`.
    pub(super) fn lines_with(&self, text: &str) -> Result<usize> {
        let logs = self.nodes.iter().map(|node| node.log_since(0));
        logs.map(|log| Ok(log?.lines().filter(|line| line.contains(text)).count())).sum()
    }

    fn log_lengths(&self) -> Result<Vec<u64>> {
        self.nodes.iter().map(Node::log_length).collect()
    }

    /// Waits until every other node has logged a matching line about `subject` after its offset.
    async fn wait_for_all_to_log(
        &self,
        subject: usize,
        offsets: &[u64],
        is_match: fn(&str, &Node) -> bool,
    ) -> Result<()> {
        let started = Instant::now();
        let subject_node = &self.nodes[subject];
        let mut waiting: Vec<usize> = (0..self.nodes.len()).filter(|node| *node != subject).collect();
        while !waiting.is_empty() {
            let mut silent = Vec::new();
            for node in waiting {
                let log = self.nodes[node].log_since(offsets[node])?;
                if !log.lines().any(|line| is_match(line, subject_node)) {
                    silent.push(node);
                }
            }
            waiting = silent;
            if started.elapsed() > TIMEOUT {
                let names: Vec<_> = waiting.iter().map(|node| self.nodes[*node].name.as_str()).collect();
                bail!("no event about {} was logged by {}", subject_node.name, names.join(", "));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
