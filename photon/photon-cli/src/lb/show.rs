//! `photon lb show`: which members get requests, machine by machine, and why others get none.

use std::time::Duration;

use anyhow::Result;
use fiberlb_proto::v1::{
    Finding, GetLoadBalancerStatusRequest, GetLoadBalancerStatusResponse, ListenerStatus, MachineProgress,
    MemberStatus, PoolStatus,
};
use photon_runtime::{
    operator::told,
    output::{Output, Row, line},
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    Session, Unserved, answer,
    change::Wait,
    convert,
    rows::{BalancerRow, FindingRow, ListenerRow, MemberRow, PoolRow},
};

/// What is said of a member whose first check has not ended.
const BEFORE_FIRST_CHECK: &str = "not checked";
/// How long first checks are waited for, with the time until machines tell of them.
const CHECKED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(200);
const NO_MACHINE: &str = "no load balancer node is running";
/// What a machine says that cannot read what a newer program has written.
const TOO_OLD: &str = "runs an older version";

/// A load balancer with all that it has and what the machines say of it, as the API has it.
#[derive(Debug, Serialize)]
pub(super) struct Shown {
    load_balancer: BalancerRow,
    listeners: Vec<ListenerShown>,
    pools: Vec<PoolShown>,
    machines: Vec<MachineShown>,
    /// As it was given.
    #[serde(skip)]
    project: String,
}

#[derive(Debug, Serialize)]
struct ListenerShown {
    listener: ListenerRow,
    findings: Vec<FindingRow>,
}

#[derive(Debug, Serialize)]
struct PoolShown {
    pool: PoolRow,
    members: Vec<MemberShown>,
}

#[derive(Debug, Serialize)]
struct MemberShown {
    member: MemberRow,
    findings: Vec<FindingRow>,
}

#[derive(Debug, Serialize)]
struct MachineShown {
    name: String,
    version: u64,
}

/// What some machines say of a port or a member.
#[derive(Debug, Serialize)]
struct Said {
    what: String,
    pool: String,
    traffic: bool,
    why: String,
    machines: String,
}

impl Row for Said {
    const COLUMNS: &'static [&'static str] = &["PORT OR MEMBER", "POOL", "TRAFFIC", "WHY", "MACHINES"];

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

impl From<GetLoadBalancerStatusResponse> for Shown {
    fn from(status: GetLoadBalancerStatusResponse) -> Self {
        let findings = |found: Vec<Finding>| found.into_iter().map(FindingRow::from).collect();
        let listener = |ListenerStatus { listener, findings: found }: ListenerStatus| ListenerShown {
            listener: listener.unwrap_or_default().into(),
            findings: findings(found),
        };
        let member = |MemberStatus { member, findings: found }: MemberStatus| MemberShown {
            member: member.unwrap_or_default().into(),
            findings: findings(found),
        };
        let pool = |PoolStatus { pool, members }: PoolStatus| PoolShown {
            pool: pool.unwrap_or_default().into(),
            members: members.into_iter().map(member).collect(),
        };
        let machine = |MachineProgress { name, version }: MachineProgress| MachineShown { name, version };
        Self {
            load_balancer: status.load_balancer.unwrap_or_default().into(),
            listeners: status.listeners.into_iter().map(listener).collect(),
            pools: status.pools.into_iter().map(pool).collect(),
            machines: status.machines.into_iter().map(machine).collect(),
            project: String::new(),
        }
    }
}

impl Shown {
    /// Prints a row for each port and member, and for each thing that is said of it.
    ///
    /// # Errors
    /// When stdout cannot be written.
    pub(super) fn print(&self, output: Output) -> Result<()> {
        match output {
            Output::Json => Ok(line(&serde_json::to_string_pretty(self)?)?),
            Output::Table => Ok(output.rows(&self.table())?),
        }
    }

    fn table(&self) -> Vec<Said> {
        let mut table = Vec::new();
        for ListenerShown { listener, findings } in &self.listeners {
            let pool = self.pools.iter().find(|shown| shown.pool.id == listener.default_pool_id);
            let pool = pool.map(|shown| shown.pool.called()).unwrap_or_default();
            table.extend(self.said(&self.place(listener), &pool, findings));
        }
        for PoolShown { pool, members } in &self.pools {
            if members.is_empty() {
                table.push(self.without_members(pool));
            }
            for MemberShown { member, findings } in members {
                table.extend(self.said(&member.seat(), &pool.called(), findings));
            }
        }
        table
    }

    fn without_members(&self, pool: &PoolRow) -> Said {
        let next = convert::WORDS.command(&self.project, &["member", "add", &pool.called(), "ADDRESS:PORT"]);
        Said {
            what: "no member".to_owned(),
            pool: pool.called(),
            traffic: false,
            why: format!("the pool is empty; add a member: {next}"),
            machines: String::new(),
        }
    }

    /// Where a listener listens.
    fn place(&self, listener: &ListenerRow) -> String {
        match self.load_balancer.vip_address.as_str() {
            "" => format!("port {}", listener.port()),
            address => format!("port {} at {address}", listener.port()),
        }
    }

    fn said(&self, what: &str, pool: &str, findings: &[FindingRow]) -> Vec<Said> {
        let row = |traffic, why: &str, machines| Said {
            what: what.to_owned(),
            pool: pool.to_owned(),
            traffic,
            why: why.to_owned(),
            machines,
        };
        if findings.is_empty() {
            return vec![row(false, NO_MACHINE, String::new())];
        }
        let by = |finding: &FindingRow| match finding.machines.len() {
            count if count > 1 && count == self.machines.len() => "all".to_owned(),
            _ => finding.machines.join(", "),
        };
        findings.iter().map(|finding| row(finding.gets_traffic, &finding.message, by(finding))).collect()
    }

    /// Why clients do not reach it everywhere.
    pub(super) fn refusal(&self) -> Option<String> {
        self.refusal_of(|_| true)
    }

    /// Why clients do not reach one of these listeners everywhere. Where it is turned off, nobody expects them to.
    fn refusal_of(&self, is_meant: impl Fn(&ListenerRow) -> bool) -> Option<String> {
        if self.machines.is_empty() {
            return Some(format!("{NO_MACHINE}; start fiberlb with a [node] section in its configuration"));
        }
        let is_on = |row: &ListenerRow| self.load_balancer.admin_state_up && row.admin_state_up;
        // An address of its own is on one machine.
        let is_one_enough = !self.load_balancer.vip_address.is_empty();
        let refusal = |shown: &ListenerShown| {
            let refused = shown.findings.iter().find(|finding| !finding.gets_traffic)?;
            if is_one_enough && shown.findings.iter().any(|finding| finding.gets_traffic) {
                return None;
            }
            let (place, machines) = (self.place(&shown.listener), refused.machines.join(", "));
            Some(format!("{place} is not served on {machines}: {}", refused.message))
        };
        let mut meant =
            self.listeners.iter().filter(|shown| is_meant(&shown.listener) && is_on(&shown.listener));
        meant.find_map(refusal)
    }

    /// What a machine serves as it was before, or not at all, because it cannot read what is wanted.
    fn misread(&self) -> Option<String> {
        let said = self.table().into_iter().find(|said| said.why.contains(TOO_OLD))?;
        let machines = if said.machines == "all" { "any machine" } else { said.machines.as_str() };
        Some(format!("{} is out of date on {machines}: {}", said.what, said.why))
    }

    /// Which of these members get no requests somewhere, and why. `members` are ids.
    pub(super) fn complaints(&self, members: &[&str]) -> Vec<String> {
        let shown = self.pools.iter().flat_map(|shown| &shown.members);
        let meant = shown.filter(|shown| members.contains(&shown.member.id.as_str()));
        let said = meant.flat_map(|shown| self.said(&shown.member.seat(), "", &shown.findings));
        said.filter(|said| !said.traffic)
            .map(|Said { what, why, machines, .. }| match machines.as_str() {
                "" | "all" => format!("{what} gets no requests: {why}"),
                _ => format!("{what} gets no requests on {machines}: {why}"),
            })
            .collect()
    }

    fn awaits_first_checks(&self) -> bool {
        let members = self.pools.iter().flat_map(|shown| &shown.members);
        members.flat_map(|shown| &shown.findings).any(|finding| {
            let rest = finding.message.strip_prefix(BEFORE_FIRST_CHECK);
            // Behind it may be who gets the requests meanwhile, or that nobody checks.
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(" ("))
        })
    }
}

impl Session {
    /// A load balancer with all that it has.
    async fn status(&self, balancer: &str) -> Result<Shown> {
        let request =
            GetLoadBalancerStatusRequest { project: self.project(), load_balancer: balancer.to_owned() };
        let status = self.client.load_balancers().get_load_balancer_status(self.request(request)).await;
        let status = answer(status, || format!("load balancer {balancer} cannot be shown"))?;
        Ok(Shown { project: self.project(), ..status.into() })
    }

    /// Makes sure that clients reach a listener. Both are ids.
    ///
    /// # Errors
    /// [`Unserved`] when they do not reach it everywhere.
    pub(super) async fn ensure_reached(&self, balancer: &str, listener: &str) -> Result<()> {
        let refusal = self.status(balancer).await?.refusal_of(|row| row.id == listener);
        refusal.map_or(Ok(()), |why| Err(Unserved(format!("the change was saved, but {why}")).into()))
    }

    /// Makes sure that no machine is too old for what was changed of a load balancer, if that is waited for.
    ///
    /// # Errors
    /// [`Unserved`] when one is.
    pub(super) async fn ensure_read(&self, balancer: &str, wait: &Wait) -> Result<()> {
        if wait.no_wait {
            return Ok(());
        }
        let why = self.status(balancer).await?.misread();
        why.map_or(Ok(()), |why| Err(Unserved(format!("the change was saved, but {why}")).into()))
    }

    /// What machines say once the first check of each member has ended, or has taken too long.
    pub(super) async fn first_status(&self, balancer: &str) -> Result<Shown> {
        told(self.look_at_checks(balancer), || "waiting for the first health checks".to_owned()).await
    }

    async fn look_at_checks(&self, balancer: &str) -> Result<Shown> {
        let until = Instant::now() + CHECKED_WITHIN;
        loop {
            let shown = self.status(balancer).await?;
            if !shown.awaits_first_checks() || Instant::now() >= until {
                return Ok(shown);
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

/// Shows a load balancer.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(balancer: &str, session: &Session) -> Result<()> {
    session.status(balancer).await?.print(session.output)
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::{Listener, LoadBalancer, Member, Pool};

    use super::*;

    fn finding(gets_traffic: bool, message: &str, machines: &[&str]) -> Finding {
        let machines = machines.iter().map(|&name| name.to_owned()).collect();
        Finding { gets_traffic, message: message.to_owned(), machines }
    }

    /// A load balancer with a member, on these machines.
    fn shown(of_listener: Vec<Finding>, of_member: Vec<Finding>, machines: &[&str]) -> Shown {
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
        let machine = |name: &&str| MachineProgress { name: (*name).to_owned(), version: 7 };
        let member = MemberStatus { member: Some(member), findings: of_member };
        Shown::from(GetLoadBalancerStatusResponse {
            load_balancer: Some(LoadBalancer { admin_state_up: true, ..LoadBalancer::default() }),
            listeners: vec![ListenerStatus { listener: Some(listener), findings: of_listener }],
            pools: vec![PoolStatus { pool: Some(pool), members: vec![member] }],
            machines: machines.iter().map(machine).collect(),
        })
    }

    fn lines(shown: &Shown) -> String {
        shown.table().iter().map(|said| said.cells().join(" | ")).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn each_thing_that_machines_say_is_a_row() {
        let down = finding(false, "down: connection refused", &["b"]);
        let of_listener = vec![finding(true, "listening", &["a", "b"])];
        let shown = shown(of_listener, vec![down, finding(true, "up", &["a"])], &["a", "b"]);
        expect_test::expect![[r#"
            port 80 | web | yes | listening | all
            10.0.0.5:8080 | web | no | down: connection refused | b
            10.0.0.5:8080 | web | yes | up | a"#]]
        .assert_eq(&lines(&shown));
        assert_eq!(shown.refusal(), None);
        let complaint = "10.0.0.5:8080 gets no requests on b: down: connection refused";
        assert_eq!(
            (shown.complaints(&["m"]), shown.complaints(&["other"])),
            (vec![complaint.to_owned()], vec![])
        );
    }

    #[test]
    fn pool_without_members_says_what_to_type() {
        let mut empty = shown(vec![finding(true, "listening", &["a"])], Vec::new(), &["a"]);
        empty.pools[0].members.clear();
        let next = "photon lb member add web ADDRESS:PORT";
        assert!(lines(&empty).ends_with(&format!("| web | no | the pool is empty; add a member: {next} | ")));
    }

    #[test]
    fn what_is_not_served_is_told() {
        let taken = finding(false, "the port is taken", &["b"]);
        let deaf = shown(vec![taken], Vec::new(), &["a", "b"]);
        assert_eq!(deaf.refusal().unwrap(), "port 80 is not served on b: the port is taken");
        assert_eq!(deaf.refusal_of(|row| row.id == "other"), None);
        let taken = || vec![finding(false, "not here", &["b"]), finding(true, "listening", &["a"])];
        assert!(shown(taken(), Vec::new(), &["a", "b"]).refusal().is_some());
        let mut at_one = shown(taken(), Vec::new(), &["a", "b"]);
        at_one.load_balancer.vip_address = "10.0.0.100".to_owned();
        assert_eq!(at_one.refusal(), None);
        let nowhere = shown(Vec::new(), Vec::new(), &[]);
        assert!(lines(&nowhere).contains("no | no load balancer node is running"), "{}", lines(&nowhere));
        assert!(nowhere.refusal().unwrap().contains("[node]"));
    }

    #[test]
    fn machine_that_is_too_old_for_a_change_is_told_of() {
        let why = "runs an older version and cannot read a pool";
        let of_listener = || vec![finding(true, "listening", &["a"]), finding(true, why, &["b"])];
        let found = shown(of_listener(), Vec::new(), &["a", "b"]);
        assert_eq!(found.refusal(), None, "clients reach it");
        assert_eq!(found.misread().unwrap(), format!("port 80 is out of date on b: {why}"));
        assert_eq!(shown(of_listener()[..1].to_vec(), Vec::new(), &["a"]).misread(), None);
        let why = "down: runs an older version and cannot read the updated member";
        let found =
            shown(Vec::new(), vec![finding(true, "up", &["a"]), finding(false, why, &["b"])], &["a", "b"]);
        assert!(found.misread().unwrap().starts_with("10.0.0.5:8080 is out of date on b: "));
    }

    #[test]
    fn first_checks_are_waited_for() {
        let checked = |message| {
            let said = vec![finding(true, message, &["a"])];
            !shown(Vec::new(), said, &["a"]).awaits_first_checks()
        };
        assert!(checked("up") && checked("not checked, as the pool has no health monitor"));
        assert!(!checked("not checked") && !checked("not checked (on standby)"));
    }
}
