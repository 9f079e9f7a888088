//! Derived signing keys for other services. They never learn the secrets, and cannot sign for S3.

use lightningstor_proto::v1::{GetSigningKeyRequest, GetSigningKeyResponse};
use lightningstor_sigv4::Scope;
use photon_projects::SYSTEM_PROJECT;
use photon_runtime::{Action, Resource, authorize, errors::chain, principal};
use time::{Duration, OffsetDateTime};
use tonic::{Request, Response, Status};

use super::{Api, store_failed};
use crate::catalog::KeyError;

/// The service whose signatures others check.
const SERVICE: &str = "ec2";
/// Signed links live for seven days, and clocks differ.
const DAYS: std::ops::RangeInclusive<i64> = -8..=1;

impl Api {
    pub(super) async fn signing_key(
        &self,
        request: Request<GetSigningKeyRequest>,
    ) -> Result<Response<GetSigningKeyResponse>, Status> {
        authorize(principal(&request)?, Action::Read, &Resource::Signatures)?;
        let GetSigningKeyRequest { id, date, region, service } = request.into_inner();
        if service != SERVICE {
            return Err(refused("service", &service, SERVICE));
        }
        if !is_near(&date, OffsetDateTime::now_utc()) {
            return Err(refused("date", &date, "a day of this week, such as 20130524"));
        }
        let found = self.objects.catalog.access_key(&id).await.map_err(|error| failed(&error))?;
        // Scoped keys and system keys have no rights in EC2.
        let key = found
            .filter(|key| key.scope.is_none() && key.owner.project != SYSTEM_PROJECT)
            .ok_or_else(|| Status::not_found(format!("there is no access key {id:?}")))?;
        Ok(Response::new(GetSigningKeyResponse {
            signing_key: key.signing_bytes(&Scope { date, region, service }).to_vec().into(),
            project: key.owner.project.clone(),
            is_read_only: key.is_read_only,
        }))
    }
}

fn refused(field: &str, found: &str, accepted: &str) -> Status {
    Status::invalid_argument(format!("{field}: {found:?} is not accepted; accepted: {accepted}"))
}

fn failed(error: &KeyError) -> Status {
    match error {
        KeyError::Store(error) => store_failed(error),
        KeyError::Sealed { .. } => Status::internal(chain(error).to_string()),
    }
}

/// Whether somebody can have signed something on that day that counts now.
fn is_near(date: &str, now: OffsetDateTime) -> bool {
    DAYS.filter_map(|days| now.checked_add(Duration::days(days))).any(|day| {
        let (year, month, day) = day.to_calendar_date();
        date == format!("{year:04}{:02}{day:02}", u8::from(month))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_for_days_on_which_a_request_can_have_been_signed() {
        let now = OffsetDateTime::from_unix_timestamp(1_709_210_096).unwrap();
        for (date, expected) in [
            ("20240229", true),
            ("20240301", true),
            ("20240221", true),
            ("20240302", false),
            ("20240220", false),
            ("2024-02-29", false),
            ("", false),
        ] {
            assert_eq!(is_near(date, now), expected, "{date}");
        }
    }
}
