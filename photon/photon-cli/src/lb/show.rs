//! `photon lb show`: which members receive traffic on each node, and why others do not.

use std::time::Duration;

use anyhow::Result;
use fiberlb_proto::v1::{
    Finding, GetLoadBalancerStatusRequest, GetLoadBalancerStatusResponse, ListenerStatus, MachineProgress,
    MemberStatus, PoolStatus,
};
use photon_runtime::{
    operator::with_progress,
    output::{Output, Row, line, remark},
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    NotApplied, Session,
    change::Wait,
    check_response, errors,
    rows::{BalancerRow, FindingRow, ListenerRow, MemberRow, PoolRow},
};
use crate::{convention::json, selection::hint};

/// The status message of a member whose first health check has not finished.
const BEFORE_FIRST_CHECK: &str = "not checked";
/// How long to wait for the first health checks, including the time that nodes need to report them.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const NO_NODE: &str = "no load balancer node is running";
/// Part of the status message of a node that cannot read a record written by a newer version.
const TOO_OLD: &str = "runs an older version";

/// A load balancer, its listeners, pools and members, and their status on each node, with the API's field
/// names.
#[derive(Debug, Serialize)]
pub(super) struct BalancerView {
    load_balancer: BalancerRow,
    listeners: Vec<ListenerView>,
    pools: Vec<PoolView>,
    #[serde(flatten, serialize_with = "json::nodes")]
    machines: Vec<NodeView>,
    problems: Vec<String>,
    /// The value of `--project`, for suggested commands.
    #[serde(skip)]
    project: String,
}

#[derive(Debug, Serialize)]
struct ListenerView {
    listener: ListenerRow,
    findings: Vec<FindingRow>,
}

#[derive(Debug, Serialize)]
struct PoolView {
    pool: PoolRow,
    members: Vec<MemberView>,
}

#[derive(Debug, Serialize)]
struct MemberView {
    member: MemberRow,
    findings: Vec<FindingRow>,
}

#[derive(Debug, Serialize)]
struct NodeView {
    name: String,
    version: u64,
}

/// One status of a listener or member, and the nodes that report it.
#[derive(Debug, Serialize)]
struct StatusRow {
    what: String,
    pool: String,
    traffic: bool,
    why: String,
    #[serde(flatten, serialize_with = "json::nodes")]
    machines: String,
}

impl Row for StatusRow {
    const COLUMNS: &'static [&'static str] = &["PORT OR MEMBER", "POOL", "TRAFFIC", "WHY", "NODES"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.what.clone(),
            self.pool.clone(),
            if self.traffic { "yes" } else { "no" }.to_owned(),
            self.why.clone(),
            self.machines.clone(),
        ]
    }
}

impl From<GetLoadBalancerStatusResponse> for BalancerView {
    fn from(status: GetLoadBalancerStatusResponse) -> Self {
        let findings =
            |reported_findings: Vec<Finding>| reported_findings.into_iter().map(FindingRow::from).collect();
        let listener =
            |ListenerStatus { listener, findings: reported_findings }: ListenerStatus| ListenerView {
                listener: listener.unwrap_or_default().into(),
                findings: findings(reported_findings),
            };
        let member = |MemberStatus { member, findings: reported_findings, .. }: MemberStatus| MemberView {
            member: member.unwrap_or_default().into(),
            findings: findings(reported_findings),
        };
        let pool = |PoolStatus { pool, members }: PoolStatus| PoolView {
            pool: pool.unwrap_or_default().into(),
            members: members.into_iter().map(member).collect(),
        };
        let node = |MachineProgress { name, version }: MachineProgress| NodeView { name, version };
        Self {
            load_balancer: status.load_balancer.unwrap_or_default().into(),
            listeners: status.listeners.into_iter().map(listener).collect(),
            pools: status.pools.into_iter().map(pool).collect(),
            machines: status.machines.into_iter().map(node).collect(),
            problems: status.problems,
            project: String::new(),
        }
    }
}

impl BalancerView {
    /// Prints one table row per distinct status of each listener and member, or the whole view as JSON.
    pub(super) fn print(&self, output: Output) -> Result<()> {
        match output {
            Output::Json => line(&serde_json::to_string_pretty(self)?)?,
            Output::Table => output.rows(&self.table())?,
        }
        self.report_problems();
        Ok(())
    }

    fn report_problems(&self) {
        for problem in &self.problems {
            remark(problem);
        }
    }

    fn table(&self) -> Vec<StatusRow> {
        let mut table = Vec::new();
        for ListenerView { listener, findings } in &self.listeners {
            let pool = self.pools.iter().find(|view| view.pool.id == listener.default_pool_id);
            let pool = pool.map(|view| view.pool.display_name()).unwrap_or_default();
            table.extend(self.status_rows(&self.listener_label(listener), &pool, findings));
        }
        for PoolView { pool, members } in &self.pools {
            let row = |what: String, why: &str| StatusRow {
                what,
                pool: pool.display_name(),
                traffic: true,
                why: why.to_owned(),
                machines: String::new(),
            };
            if let Some(prefix) = self.load_balancer.redirect() {
                table.push(row(prefix.to_owned(), "the site redirects all requests"));
                break;
            }
            if !pool.bucket.is_empty() {
                table.push(row(format!("bucket:{}", pool.bucket), "its objects are read for each request"));
                continue;
            }
            if members.is_empty() {
                table.push(self.empty_pool_row(pool));
            }
            for MemberView { member, findings } in members {
                table.extend(self.status_rows(&member.endpoint(), &pool.display_name(), findings));
            }
        }
        table
    }

    fn empty_pool_row(&self, pool: &PoolRow) -> StatusRow {
        let hint = errors::TRANSLATION
            .command(&self.project, &["member", "add", &pool.display_name(), "ADDRESS:PORT"]);
        StatusRow {
            what: "no member".to_owned(),
            pool: pool.display_name(),
            traffic: false,
            why: format!("the pool is empty; add a member: {hint}"),
            machines: String::new(),
        }
    }

    /// Formats a listener's port and, if set, its address.
    fn listener_label(&self, listener: &ListenerRow) -> String {
        match self.load_balancer.vip_address.as_str() {
            "" => format!("port {}", listener.port()),
            address => format!("port {} at {address}", listener.port()),
        }
    }

    fn status_rows(&self, subject: &str, pool: &str, findings: &[FindingRow]) -> Vec<StatusRow> {
        let row = |traffic, reason: &str, nodes| StatusRow {
            what: subject.to_owned(),
            pool: pool.to_owned(),
            traffic,
            why: reason.to_owned(),
            machines: nodes,
        };
        if findings.is_empty() {
            return vec![row(false, NO_NODE, String::new())];
        }
        let node_list = |finding: &FindingRow| match finding.machines.len() {
            count if count > 1 && count == self.machines.len() => "all".to_owned(),
            _ => finding.machines.join(", "),
        };
        findings
            .iter()
            .map(|finding| row(finding.gets_traffic, &finding.message, node_list(finding)))
            .collect()
    }

    /// Returns the reason if some node does not serve one of the listeners.
    pub(super) fn unserved_reason(&self) -> Option<String> {
        self.unserved_reason_for(|_| true)
    }

    /// Like [`Self::unserved_reason`], for the selected listeners. Disabled listeners are ignored.
    fn unserved_reason_for(&self, is_selected: impl Fn(&ListenerRow) -> bool) -> Option<String> {
        if self.machines.is_empty() {
            return Some(format!("{NO_NODE}; start fiberlb with a [node] section in its configuration"));
        }
        let is_on = |row: &ListenerRow| self.load_balancer.admin_state_up && row.admin_state_up;
        // A specific address may exist on only one node.
        let is_one_enough = !self.load_balancer.vip_address.is_empty();
        let unserved_reason = |view: &ListenerView| {
            let failure = view.findings.iter().find(|finding| !finding.gets_traffic)?;
            if is_one_enough && view.findings.iter().any(|finding| finding.gets_traffic) {
                return None;
            }
            let label = self.listener_label(&view.listener);
            let nodes = failure.machines.join(", ");
            Some(format!("{label} is not served on {nodes}: {}", failure.message))
        };
        let mut selected =
            self.listeners.iter().filter(|view| is_selected(&view.listener) && is_on(&view.listener));
        selected.find_map(unserved_reason)
    }

    /// Describes the first listener or member that is stale or unserved because a node is too old to read its
    /// configuration.
    fn outdated_reason(&self) -> Option<String> {
        let row = self.table().into_iter().find(|row| row.why.contains(TOO_OLD))?;
        let nodes = if row.machines == "all" { "every node" } else { row.machines.as_str() };
        Some(format!("{} is out of date on {nodes}: {}", row.what, row.why))
    }

    /// Returns a message for each reason why a member with one of these IDs receives no traffic on some node.
    pub(super) fn member_problems(&self, members: &[&str]) -> Vec<String> {
        let all_members = self.pools.iter().flat_map(|pool| &pool.members);
        let selected = all_members.filter(|view| members.contains(&view.member.id.as_str()));
        let rows = selected.flat_map(|view| self.status_rows(&view.member.endpoint(), "", &view.findings));
        rows.filter(|row| !row.traffic)
            .map(|StatusRow { what: subject, why: reason, machines: nodes, .. }| match nodes.as_str() {
                "" | "all" => format!("{subject} gets no requests: {reason}"),
                _ => format!("{subject} gets no requests on {nodes}: {reason}"),
            })
            .collect()
    }

    fn awaits_first_checks(&self) -> bool {
        let members = self.pools.iter().flat_map(|view| &view.members);
        members.flat_map(|view| &view.findings).any(|finding| {
            let rest = finding.message.strip_prefix(BEFORE_FIRST_CHECK);
            // A suffix in parentheses describes the interim state. Any other suffix means that the pool has
            // no health monitor.
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(" ("))
        })
    }
}

impl Session {
    /// Fetches a load balancer's status.
    async fn status(&self, balancer: &str) -> Result<BalancerView> {
        let request =
            GetLoadBalancerStatusRequest { project: self.project(), load_balancer: balancer.to_owned() };
        let status = self.client.load_balancers().get_load_balancer_status(self.request(request)).await;
        let status = check_response(status, || format!("load balancer {balancer} cannot be shown"))?;
        let owner_id = status.load_balancer.as_ref().map_or("", |balancer| &balancer.project_id);
        Ok(BalancerView { project: hint::project_of(owner_id), ..status.into() })
    }

    /// Fails with [`NotApplied`] if some node does not serve the listener. Both arguments are IDs.
    pub(super) async fn ensure_listener_served(&self, balancer: &str, listener: &str) -> Result<()> {
        let status = self.status(balancer).await?;
        status.report_problems();
        let unserved_reason = status.unserved_reason_for(|row| row.id == listener);
        unserved_reason
            .map_or(Ok(()), |reason| Err(NotApplied(format!("the change was saved, but {reason}")).into()))
    }

    /// Fails with [`NotApplied`] if a node is too old to support a change to the load balancer. Skipped with
    /// `--no-wait`.
    pub(super) async fn ensure_nodes_support(&self, balancer: &str, wait: &Wait) -> Result<()> {
        if wait.no_wait {
            return Ok(());
        }
        let status = self.status(balancer).await?;
        status.report_problems();
        let reason = status.outdated_reason();
        reason.map_or(Ok(()), |reason| Err(NotApplied(format!("the change was saved, but {reason}")).into()))
    }

    /// Returns the status once every member's first health check has finished, or after a timeout.
    pub(super) async fn status_after_first_checks(&self, balancer: &str) -> Result<BalancerView> {
        with_progress(self.poll_first_checks(balancer), || "waiting for the first health checks".to_owned())
            .await
    }

    async fn poll_first_checks(&self, balancer: &str) -> Result<BalancerView> {
        let deadline = Instant::now() + FIRST_CHECK_TIMEOUT;
        loop {
            let view = self.status(balancer).await?;
            if !view.awaits_first_checks() || Instant::now() >= deadline {
                return Ok(view);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Prints a load balancer's status.
pub(super) async fn run(balancer: &str, session: &Session) -> Result<()> {
    session.status(balancer).await?.print(session.output)
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::{Listener, LoadBalancer, Member, Pool};

    use super::*;

    fn finding(gets_traffic: bool, message: &str, nodes: &[&str]) -> Finding {
        let nodes = nodes.iter().map(|&name| name.to_owned()).collect();
        Finding { gets_traffic, message: message.to_owned(), machines: nodes, fix: None }
    }

    /// Builds a load balancer with one listener and one member on these nodes.
    fn sample_view(
        listener_findings: Vec<Finding>,
        member_findings: Vec<Finding>,
        nodes: &[&str],
    ) -> BalancerView {
        let pool = Pool { id: "p".to_owned(), name: "web".to_owned(), ..Pool::default() };
        let listener = Listener {
            protocol_port: 80,
            default_pool_id: "p".to_owned(),
            admin_state_up: true,
            ..Listener::default()
        };
        let member = Member {
            id: "m".to_owned(),
            address: "10.0.0.5".to_owned(),
            protocol_port: 8080,
            ..Member::default()
        };
        let node = |name: &&str| MachineProgress { name: (*name).to_owned(), version: 7 };
        let member =
            MemberStatus { member: Some(member), findings: member_findings, ..MemberStatus::default() };
        BalancerView::from(GetLoadBalancerStatusResponse {
            load_balancer: Some(LoadBalancer { admin_state_up: true, ..LoadBalancer::default() }),
            listeners: vec![ListenerStatus { listener: Some(listener), findings: listener_findings }],
            pools: vec![PoolStatus { pool: Some(pool), members: vec![member] }],
            machines: nodes.iter().map(node).collect(),
            problems: Vec::new(),
        })
    }

    fn lines(view: &BalancerView) -> String {
        view.table().iter().map(|row| row.cells().join(" | ")).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn each_finding_gets_a_row() {
        let down = finding(false, "down: connection refused", &["b"]);
        let listener_findings = vec![finding(true, "listening", &["a", "b"])];
        let view = sample_view(listener_findings, vec![down, finding(true, "up", &["a"])], &["a", "b"]);
        expect_test::expect![[r#"
            port 80 | web | yes | listening | all
            10.0.0.5:8080 | web | no | down: connection refused | b
            10.0.0.5:8080 | web | yes | up | a"#]]
        .assert_eq(&lines(&view));
        assert_eq!(view.unserved_reason(), None);
        let problem = "10.0.0.5:8080 gets no requests on b: down: connection refused";
        assert_eq!(
            (view.member_problems(&["m"]), view.member_problems(&["other"])),
            (vec![problem.to_owned()], vec![])
        );
    }

    #[test]
    fn empty_pool_suggests_member_add() {
        let mut empty = sample_view(vec![finding(true, "listening", &["a"])], Vec::new(), &["a"]);
        empty.pools[0].members.clear();
        let hint = "photon lb member add web ADDRESS:PORT";
        assert!(lines(&empty).ends_with(&format!("| web | no | the pool is empty; add a member: {hint} | ")));
    }

    #[test]
    fn unserved_listener_is_reported() {
        let port_in_use = finding(false, "the port is taken", &["b"]);
        let unserved = sample_view(vec![port_in_use], Vec::new(), &["a", "b"]);
        assert_eq!(unserved.unserved_reason().unwrap(), "port 80 is not served on b: the port is taken");
        assert_eq!(unserved.unserved_reason_for(|row| row.id == "other"), None);
        let mixed_findings = || vec![finding(false, "not here", &["b"]), finding(true, "listening", &["a"])];
        assert!(sample_view(mixed_findings(), Vec::new(), &["a", "b"]).unserved_reason().is_some());
        let mut with_vip = sample_view(mixed_findings(), Vec::new(), &["a", "b"]);
        with_vip.load_balancer.vip_address = "10.0.0.100".to_owned();
        assert_eq!(with_vip.unserved_reason(), None);
        let without_nodes = sample_view(Vec::new(), Vec::new(), &[]);
        assert!(
            lines(&without_nodes).contains("no | no load balancer node is running"),
            "{}",
            lines(&without_nodes)
        );
        assert!(without_nodes.unserved_reason().unwrap().contains("[node]"));
    }

    #[test]
    fn outdated_node_is_reported() {
        let reason = "runs an older version and cannot read a pool";
        let listener_findings = || vec![finding(true, "listening", &["a"]), finding(true, reason, &["b"])];
        let view = sample_view(listener_findings(), Vec::new(), &["a", "b"]);
        assert_eq!(view.unserved_reason(), None, "the listener is still served");
        assert_eq!(view.outdated_reason().unwrap(), format!("port 80 is out of date on b: {reason}"));
        assert_eq!(
            sample_view(listener_findings()[..1].to_vec(), Vec::new(), &["a"]).outdated_reason(),
            None
        );
        let reason = "down: runs an older version and cannot read the updated member";
        let view = sample_view(
            Vec::new(),
            vec![finding(true, "up", &["a"]), finding(false, reason, &["b"])],
            &["a", "b"],
        );
        assert!(view.outdated_reason().unwrap().starts_with("10.0.0.5:8080 is out of date on b: "));
    }

    #[test]
    fn detects_pending_first_checks() {
        let is_checked = |message| {
            let findings = vec![finding(true, message, &["a"])];
            !sample_view(Vec::new(), findings, &["a"]).awaits_first_checks()
        };
        assert!(is_checked("up") && is_checked("not checked, as the pool has no health monitor"));
        assert!(!is_checked("not checked") && !is_checked("not checked (on standby)"));
    }
}
