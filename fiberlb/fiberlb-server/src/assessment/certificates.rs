//! The problems `site-certificate` and `certificate-renewal`, and the metric of expiry times.

use std::{fmt, ops::Range, sync::Arc};

use photon_checks::ResourceProblem;
use photon_runtime::advice::FixKind;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use time::OffsetDateTime;
use tokio::sync::watch;
use uuid::Uuid;

use super::{argument, label};
use crate::{
    acme::{NO_LISTENER_MESSAGE, OVERDUE_MESSAGE, OrderStatus},
    metadata::acme::AcmeRecord,
    plan::{Plan, Property},
};

const NOTICE_S_MAX: i64 = 14 * 86_400;
/// ACME renews with a third of the lifetime left, so with a sixth left it is late, however short the lifetime.
const NOTICE_DIVISOR: i64 = 6;

pub(super) fn problems(plan: &Plan, id: Uuid, now_unix_ms: u64) -> Vec<ResourceProblem> {
    let Some(record) = plan.source.certificates.get(&id) else { return Vec::new() };
    let project = plan.source.project_of(id);
    let name = label(&record.name, id);
    let argument = argument(&record.name, id);
    let user = first_user(plan, id);
    let validity = plan.certificates.validity_unix_s(id).filter(|_| user.is_some());
    let expiry = validity.and_then(|validity| describe_expiry(&validity, now_unix_ms));
    let mut problems = Vec::new();
    if let Some(acme) = &record.acme
        && (user.is_some() || acme.failure != NO_LISTENER_MESSAGE)
        && let Some(reason) = order_failure(acme, expiry.is_some(), now_unix_ms)
    {
        let step = if acme.is_placeholder { "issued" } else { "renewed" };
        let message = format!("certificate {name} cannot be {step}: {reason}");
        let fix =
            format!("remove the cause, and the order is retried; see photon lb certificate show {argument}");
        let mut problem = ResourceProblem::new("certificate-renewal", project, &name, message, fix);
        problem.references.push(id.to_string());
        problems.push(problem);
    }
    if let Some((user, expiry)) = user.zip(expiry) {
        let message = format!("certificate {name} of load balancer {user} {expiry}");
        let advice = match record.acme {
            Some(_) => format!("repair its renewal; see photon lb certificate show {argument}"),
            None => format!("photon lb certificate update {argument} --certificate FILE --key FILE"),
        };
        let fix = record.acme.is_none().then(|| FixKind::ReplaceCertificate.fix().with("certificate", id));
        let mut problem =
            ResourceProblem::new("site-certificate", project, &name, message, advice).with_fix(fix);
        problem.causes.push(id.to_string());
        problems.push(problem);
    }
    problems
}

/// The name of a load balancer that presents the certificate to clients or members.
fn first_user(plan: &Plan, certificate: Uuid) -> Option<String> {
    let state = &plan.source;
    plan.index.with(Property::Presents(certificate)).find_map(|user| {
        let id = match state.listeners.get(&user) {
            Some(listener) => listener.is_enabled.then_some(listener.balancer)?,
            None => state.pools.get(&user)?.record.as_ref().filter(|pool| pool.is_enabled)?.balancer,
        };
        let balancer = state.balancers.get(&id)?;
        balancer.is_enabled.then(|| label(&balancer.name, id))
    })
}

/// `None` unless the certificate has expired or is near its end.
pub(super) fn describe_expiry(validity_unix_s: &Range<i64>, now_unix_ms: u64) -> Option<String> {
    let remaining_s = validity_unix_s.end.saturating_sub_unsigned(now_unix_ms / 1_000);
    let lifetime_s = validity_unix_s.end - validity_unix_s.start;
    if remaining_s >= NOTICE_S_MAX.min(lifetime_s / NOTICE_DIVISOR) {
        return None;
    }
    let end = OffsetDateTime::from_unix_timestamp(validity_unix_s.end).ok()?;
    let tense = if remaining_s < 0 { "expired" } else { "expires" };
    Some(format!("{tense} on {} at {:02}:{:02} UTC", end.date(), end.hour(), end.minute()))
}

fn order_failure(acme: &AcmeRecord, is_near_end: bool, now_unix_ms: u64) -> Option<&str> {
    // CAs have short outages, and the first retry follows within minutes.
    let awaits_first_retry = acme.failures == 1 && !acme.is_placeholder && !is_near_end;
    match acme.order_status(now_unix_ms) {
        OrderStatus::Failing if !awaits_first_retry => Some(&acme.failure),
        OrderStatus::Neglected => Some(OVERDUE_MESSAGE),
        OrderStatus::Failing | OrderStatus::Healthy => None,
    }
}

/// Exports the expiry time of each certificate that this node presents.
#[derive(Debug)]
pub(super) struct ExpiryMetric(pub(super) watch::Receiver<Arc<Plan>>);

impl Collector for ExpiryMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let plan = Arc::clone(&self.0.borrow());
        let name = "fiberlb_certificate_expiry_timestamp_seconds";
        let help = "When a certificate of a listener or pool expires";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for id in plan.source.certificates.keys() {
            if let Some(validity) = plan.certificates.validity_unix_s(*id) {
                let labels = [("certificate", id.to_string())];
                ConstGauge::new(validity.end).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
