//! Tests the severity, the caps and the causes of resources' problems.

use super::*;
use crate::problems::{error, is_error};

fn site(project: &str, name: &str) -> ResourceProblem {
    let mut problem = ResourceProblem::new("site-down", project, name, "no member", "photon lb show");
    problem.project = project.to_owned();
    problem
}

fn resources(answer: Result<Vec<ResourceProblem>, String>) -> Resources {
    Resources { services: [("sites".to_owned(), answer)].into(), ..Resources::default() }
}

fn notified(findings: &Findings) -> Vec<&String> {
    findings.found.keys().filter(|id| !findings.consequences.contains(*id)).collect()
}

#[test]
fn other_projects_are_capped_warnings_without_notifications() {
    let mut problems = vec![site("default", "shop")];
    for project in 0..40 {
        problems.extend((0..100).map(|name| site(&format!("p{project:02}"), &name.to_string())));
    }
    let resources = resources(Ok(problems));
    let mut findings = Findings::default();

    resources.check(&[], true, &mut findings);

    assert_eq!(notified(&findings), ["site-down/default/shop"]);
    assert_eq!(findings.found["project/p00"].problem.message, "further problems: 95");
    assert!(findings.found["project/other projects"].problem.message.contains("10 (p30, "));
    let (errors, warnings): (Vec<_>, Vec<_>) = findings.into_problems().into_iter().partition(is_error);
    assert_eq!([errors.len(), warnings.len()], [1, 30 * 6 + 1]);
    let own = resources.of_project("p39");
    assert_eq!(own.len(), 100);
    assert!(own.iter().all(|problem| problem.subject.starts_with("p39/")));
}

#[test]
fn problem_is_notified_unless_all_its_causes_are() {
    let with_causes = |name, causes: &[&str]| {
        let mut problem = site("default", name);
        problem.causes = causes.iter().map(|cause| (*cause).to_owned()).collect();
        problem
    };
    let mut cause = site("default", "cause");
    cause.references.push("port1".to_owned());
    let mut foreign = site("other", "cause");
    foreign.references.push("port2".to_owned());
    let covered = with_causes("covered", &["port1", "node/n2"]);
    let partly = with_causes("partly", &["port1", "port2"]);
    let mut findings = Findings::default();
    findings.add("probes", [error("node", "n2", "", "")]);

    resources(Ok(vec![cause, foreign, covered, partly])).check(&[], true, &mut findings);

    assert_eq!(notified(&findings), ["node/n2", "site-down/default/cause", "site-down/default/partly"]);
}

#[test]
fn failed_check_is_unknown_and_hides_its_reason_from_members() {
    let resources = resources(Err("10.0.0.2 refused".to_owned()));
    let mut findings = Findings::default();

    resources.check(&[], true, &mut findings);

    assert!(findings.unknown.contains("sites"));
    assert!(findings.found["skipped/sites"].problem.message.contains("refused"));
    assert_eq!(resources.of_project("shop")[0].message, "they cannot be checked now");
}

#[test]
fn unpublished_name_sends_one_message() {
    let mut broken = site("default", "shop");
    broken.kind = "broken-reference".to_owned();
    let mut findings = Findings::default();
    findings.add("fiberlb", [warning("DNS names", "fiberlb", "", "")]);

    resources(Ok(vec![broken])).check(&[], true, &mut findings);

    assert_eq!(notified(&findings), ["broken-reference/default/shop"]);
}
