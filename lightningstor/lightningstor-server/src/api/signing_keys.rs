//! Derived signing keys for other services. They never learn the secrets, and cannot sign for S3.

use lightningstor_proto::v1::{GetSigningKeyRequest, GetSigningKeyResponse};
use lightningstor_sigv4::Scope;
use photon_projects::{SYSTEM_PROJECT, ownership::OwnerState};
use photon_runtime::{
    Action, Resource, TokensUnread, advice::invalid_field, authorize, errors::chain, principal,
};
use time::{Duration, OffsetDateTime};
use tonic::{Request, Response, Status};

use super::{Api, store_status};
use crate::catalog::KeyError;

/// The only service for which signing keys are issued.
const SERVICE: &str = "ec2";
/// Presigned URLs last up to seven days. One more day on each side allows for clock skew.
const VALID_DAY_OFFSETS: std::ops::RangeInclusive<i64> = -8..=1;

impl Api {
    pub(super) async fn signing_key(
        &self,
        request: Request<GetSigningKeyRequest>,
    ) -> Result<Response<GetSigningKeyResponse>, Status> {
        authorize(principal(&request)?, Action::Read, &Resource::Signatures)?;
        let GetSigningKeyRequest { id, date, region, service } = request.into_inner();
        if service != SERVICE {
            return Err(invalid_value("service", &service, SERVICE));
        }
        if !is_valid_signing_date(&date, OffsetDateTime::now_utc()) {
            return Err(invalid_value("date", &date, "a day of this week, such as 20130524"));
        }
        let key = self.objects.catalog.access_key(&id).await.map_err(|error| key_status(&error))?;
        // Scoped keys and system keys have no rights in EC2.
        let key = key
            .filter(|key| key.scope.is_none() && key.owner.project != SYSTEM_PROJECT)
            .ok_or_else(|| Status::not_found(format!("there is no access key {id:?}")))?;
        match key.owner_state(&self.projects) {
            state if state.is_valid() => {}
            OwnerState::Unknown => return Err(Status::unavailable(TokensUnread.to_string())),
            _ => return Err(Status::not_found(format!("the access key {id:?} is suspended"))),
        }
        Ok(Response::new(GetSigningKeyResponse {
            signing_key: key.signing_bytes(&Scope { date, region, service }).to_vec().into(),
            project: key.owner.project.clone(),
            is_read_only: key.is_read_only,
        }))
    }
}

fn invalid_value(field: &str, value: &str, accepted: &str) -> Status {
    invalid_field(field, format!("{value:?} is not accepted; accepted: {accepted}"))
}

fn key_status(error: &KeyError) -> Status {
    match error {
        KeyError::Store(error) => store_status(error),
        KeyError::Decryption { .. } => Status::internal(chain(error).to_string()),
    }
}

/// Whether a signature from this date can still be valid.
fn is_valid_signing_date(date: &str, now: OffsetDateTime) -> bool {
    VALID_DAY_OFFSETS.filter_map(|days| now.checked_add(Duration::days(days))).any(|day| {
        let (year, month, day) = day.to_calendar_date();
        date == format!("{year:04}{:02}{day:02}", u8::from(month))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signing_date_must_be_recent() {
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
            assert_eq!(is_valid_signing_date(date, now), expected, "{date}");
        }
    }
}
