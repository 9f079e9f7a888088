//! The order of the questions, and the list's text.

use super::*;

/// Answers each service with a fixed result, and records the inquiries.
#[derive(Default)]
struct Scripted {
    answers: BTreeMap<Service, Result<CheckCallResponse, Status>>,
    inquiries: Vec<(Service, Inquiry)>,
}

impl DryRuns for Scripted {
    async fn send(
        &mut self,
        service: Service,
        request: CheckCallRequest,
    ) -> Result<Option<CheckCallResponse>, Status> {
        self.inquiries.push((service, request.inquiry.unwrap()));
        self.answers.get(&service).cloned().transpose()
    }
}

async fn lines_after_outage(answer: Option<Result<CheckCallResponse, Status>>) -> Vec<String> {
    let answers = answer.map(|answer| (Service::FiberLb, answer)).into_iter().collect();
    let collector = Collector::with_outages(vec![Outage::new("bucket/www", "bucket www is deleted")]);
    describe(&collector.finish(&mut Scripted { answers, ..Scripted::default() }).await, "")
}

#[tokio::test]
async fn silent_or_older_service_is_listed() {
    let older = CheckCallResponse { code: Code::Unimplemented.into(), ..CheckCallResponse::default() };

    assert_eq!(lines_after_outage(Some(Ok(older))).await, ["unknown: FiberLB is older"]);
    assert_eq!(
        lines_after_outage(Some(Ok(CheckCallResponse::default()))).await,
        ["unknown: FiberLB is older"]
    );
    assert_eq!(
        lines_after_outage(Some(Err(Status::unavailable("")))).await,
        ["unknown: FiberLB does not answer"]
    );
    assert_eq!(lines_after_outage(None).await, [""; 0]);
}

#[tokio::test]
async fn refused_call_interrupts_nothing() {
    let mut collector = Collector::default();
    let mut refusal = CheckCallResponse { code: Code::NotFound.into(), ..CheckCallResponse::default() };

    collector.add(Service::PlasmaVmc, &mut refusal);

    assert_eq!(collector.finish(&mut Scripted::default()).await, []);
}

#[tokio::test]
async fn only_new_outages_cause_questions() {
    let moved = Outage::new("moved/1", "web");
    let mut dry_runs = Scripted::default();

    Collector::with_outages(vec![moved.clone(), Outage::existing("2")]).finish(&mut dry_runs).await;

    assert_eq!(
        dry_runs.inquiries,
        [(Service::PrismNet, Inquiry { outages: vec![moved], ..Inquiry::default() })]
    );
}

#[test]
fn lines_name_other_projects_and_escape_control_characters() {
    let site = |name: &str, project: &str| {
        Interruption::new("site", name, "stops").in_project("id", project.to_owned())
    };

    let lines = describe(&[site("shop", "web"), site("shop", "web"), site("a\nb", "crew")], "web");

    assert_eq!(lines.len(), 2);
    assert!(lines[0].ends_with("b of project crew: stops") && !lines[0].contains('\n'), "{lines:?}");
    assert_eq!(lines[1], "site shop: stops");
}
