//! Tests of what a node reveals and accepts.

use photon_records::Plan as _;
use photon_usage::{SERIES_MAX, Sample, unix_s};
use prometheus_client::{encoding::text::encode, registry::Registry};
use tempfile::TempDir;
use tonic::Code;

use super::*;
use crate::{
    metadata::{keys::Kind, records::InstanceRecord},
    plan::examples::{self, PlanFixture},
};

const NODE: &str = "host-1";
const WEB: Uuid = Uuid::from_u128(1);

/// Returns a plan with the instance [`WEB`] of the project `shop`.
fn plan_with(record: &InstanceRecord) -> Arc<Plan> {
    let mut fixture = PlanFixture::new();
    fixture.put(Kind::Instance, WEB, record);
    Arc::new(Plan::new(NODE.to_owned()).next(&fixture.desired))
}

/// Returns a node that has sampled [`WEB`] once, and the sender of its plans.
fn sampled_node(data_dir: &Path) -> (NodeUsage, watch::Sender<Arc<Plan>>) {
    let record = InstanceRecord { name: "we\"b".to_owned(), ..examples::instance(&[], &[]) };
    let (sender, plans) = watch::channel(plan_with(&record));
    let usage = NodeUsage::new(NODE, data_dir, plans);
    let instances = vec![(WEB, Measurement { memory_bytes: 5.0, ..Measurement::default() })];
    let round = Round { taken_at: Instant::now(), node: Measurement::default(), instances };
    *usage.latest.lock() = Some(Arc::new(round));
    (usage, sender)
}

impl NodeUsage {
    /// Returns a node that exports every metric.
    pub(crate) fn example(data_dir: &Path) -> Self {
        sampled_node(data_dir).0
    }
}

fn record_sample(usage: &NodeUsage) {
    usage.archive.record(WEB, &Sample::new(unix_s(), SAMPLE_INTERVAL, [Some(1.0); SERIES_MAX]));
}

#[test]
fn samples_are_limited_to_the_requested_project() {
    let usage = NodeUsage::example(Path::new("/nonexistent"));
    let count = |project: Option<&str>| {
        let project_id = project.map(str::to_owned);
        let request = ReadSamplesRequest { node: NODE.to_owned(), includes_instances: true, project_id };
        usage.read_samples(&request).unwrap().instances.len()
    };
    assert_eq!([None, Some("shop"), Some("other"), Some("")].map(count), [1, 1, 0, 0]);
}

#[test]
fn metrics_escape_names_and_end_with_the_instance() {
    let (usage, plans) = sampled_node(Path::new("/nonexistent"));
    let mut registry = Registry::default();
    registry.register_collector(Box::new(usage));
    let scrape = || {
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        text
    };
    let line = format!(
        r#"plasmavmc_instance_memory_used_bytes{{instance_id="{WEB}",name="we\"b",project="shop"}} 5"#
    );
    assert!(scrape().contains(&line), "{}", scrape());

    plans.send_replace(Arc::default());

    assert!(!scrape().contains("instance_id") && scrape().contains("plasmavmc_node_cpu_seconds_total"));
}

#[tokio::test]
async fn handover_is_accepted_only_by_the_instances_node() {
    let dir = TempDir::new().unwrap();
    let source = NodeUsage::example(&dir.path().join("source"));
    let (target, plans) = sampled_node(&dir.path().join("target"));
    record_sample(&source);
    let request = MergeHistoryRequest {
        node: NODE.to_owned(),
        instance_id: WEB.to_string(),
        slots: source.archive.export(WEB, 0).await.unwrap(),
        is_handover: true,
    };
    let misdirected = MergeHistoryRequest { node: "host-2".to_owned(), ..request.clone() };
    assert_eq!(target.merge_history(misdirected).await.unwrap_err().code(), Code::FailedPrecondition);
    let plan = plans.send_replace(Arc::default());
    assert_eq!(target.merge_history(request.clone()).await.unwrap_err().code(), Code::FailedPrecondition);
    assert!(target.archive.subjects().await.unwrap().is_empty());

    plans.send_replace(plan);
    target.merge_history(request.clone()).await.unwrap();

    assert_eq!(target.archive.export(WEB, 0).await.unwrap(), request.slots);
}
