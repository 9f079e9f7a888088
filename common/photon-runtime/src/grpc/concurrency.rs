//! Limits on the concurrent calls and streams of one port.
//!
//! Projects share half of `server.requests_max`, so that operators and services always have the other half.
//! They share the same number of streams.

use prometheus_client::metrics::gauge::Gauge;
use tonic::Status;

use super::metrics::GrpcMetrics;
use crate::{Budget, BudgetPermit};

#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    limit: u32,
    port_calls: Gauge,
    process_calls: Gauge,
    project_calls: Budget,
    project_streams: Budget,
    pub(super) request_memory: Budget,
}

/// Counts a call or a stream until it is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    gauges: Option<[Gauge; 2]>,
    _share: Option<BudgetPermit>,
}

impl ConcurrencyLimit {
    pub(crate) fn new(limit: u32, metrics: &GrpcMetrics) -> Self {
        Self {
            limit,
            port_calls: Gauge::default(),
            process_calls: metrics.in_flight.clone(),
            project_calls: Budget::default(),
            project_streams: Budget::default(),
            request_memory: Budget::default(),
        }
    }

    pub(super) fn admit_call(&self, project: Option<&str>) -> Result<Permit, Status> {
        let share = self.share(&self.project_calls, project, "concurrent calls")?;
        self.process_calls.inc();
        let in_flight = self.port_calls.inc();
        let gauges = Some([self.port_calls.clone(), self.process_calls.clone()]);
        let permit = Permit { gauges, _share: share };
        if in_flight >= i64::from(self.limit) {
            let message = format!("the limit of {} calls in flight is reached; try again", self.limit);
            return Err(Status::resource_exhausted(message));
        }
        Ok(permit)
    }

    pub(super) fn admit_stream(&self, project: Option<&str>) -> Result<Permit, Status> {
        let share = self.share(&self.project_streams, project, "open streams")?;
        Ok(Permit { gauges: None, _share: share })
    }

    fn share(
        &self,
        budget: &Budget,
        project: Option<&str>,
        unit: &str,
    ) -> Result<Option<BudgetPermit>, Status> {
        let Some(project) = project else { return Ok(None) };
        let capacity = usize::try_from(self.limit.div_ceil(2)).unwrap_or(usize::MAX);
        if let Some(permit) = budget.try_acquire_share(project.to_owned(), capacity) {
            return Ok(Some(permit));
        }
        let used = budget.used(&project.to_owned());
        let message = format!("the project has reached its share of {used} {unit}; try again when one ends");
        Err(Status::resource_exhausted(message))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        for gauge in self.gauges.iter().flatten() {
            gauge.dec();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Connections, Metrics};

    fn metrics() -> GrpcMetrics {
        GrpcMetrics::new(&Metrics::new("test"), &Connections::default())
    }

    #[test]
    fn limit_applies_per_port_until_release() {
        let metrics = metrics();
        let port = ConcurrencyLimit::new(1, &metrics);
        let permit = port.admit_call(None).unwrap();
        assert_eq!(port.admit_call(None).unwrap_err().code(), tonic::Code::ResourceExhausted);
        assert!(ConcurrencyLimit::new(1, &metrics).admit_call(None).is_ok());
        drop(permit);
        assert!(port.admit_call(None).is_ok());
        assert_eq!(metrics.in_flight.get(), 0);
    }

    #[test]
    fn projects_leave_half_of_the_calls_to_operators() {
        let port = ConcurrencyLimit::new(8, &metrics());
        let projects = ["a", "a", "a", "b", "c", "d"].map(|project| port.admit_call(Some(project)));
        let operators = [(); 4].map(|()| port.admit_call(None));
        assert!(operators.iter().all(Result::is_ok));
        assert_eq!(projects.map(|result| result.is_ok()), [true, true, false, true, true, false]);
    }
}
