//! Object Lock: the retention and legal hold of a version.

use http::{HeaderMap, HeaderName, Method};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{ObjectRef, S3, S3Error, xml::Element};

/// The protection of a version against deletion.
#[derive(Clone, Copy, Debug)]
pub struct Lock {
    retain_until: Option<OffsetDateTime>,
    is_compliance: bool,
    is_held: bool,
}

impl Lock {
    /// Returns the headers that give an upload this lock.
    pub fn headers(&self) -> HeaderMap {
        let (mode, date) = self.retention().unzip();
        let fields = [
            ("x-amz-object-lock-mode", mode),
            ("x-amz-object-lock-retain-until-date", date.as_deref()),
            ("x-amz-object-lock-legal-hold", self.is_held.then_some("ON")),
        ];
        fields
            .into_iter()
            .filter_map(|(name, value)| Some((HeaderName::from_static(name), value?.parse().ok()?)))
            .collect()
    }

    /// Returns the mode and the date, as S3 writes them.
    fn retention(&self) -> Option<(&'static str, String)> {
        let mode = if self.is_compliance { "COMPLIANCE" } else { "GOVERNANCE" };
        Some((mode, self.retain_until?.format(&Rfc3339).ok()?))
    }
}

impl S3 {
    /// Returns the lock of a version in a bucket with Object Lock. An expired retention is left out.
    pub async fn lock(&self, at: ObjectRef<'_>) -> Result<Lock, S3Error> {
        // HeadObject omits these without an error if the caller may not read them.
        let retention = self.lock_document(at, "retention").await?;
        let hold = self.lock_document(at, "legal-hold").await?;
        let date = Some(retention.child_text("RetainUntilDate")).filter(|date| !date.is_empty());
        let date = date.map(|date| OffsetDateTime::parse(date, &Rfc3339)).transpose();
        let date = date.map_err(|error| S3Error::Strange(format!("RetainUntilDate: {error}")))?;
        let retain_until = date.filter(|date| *date > OffsetDateTime::now_utc());
        Ok(Lock {
            retain_until,
            is_compliance: retain_until.is_some() && retention.child_text("Mode") == "COMPLIANCE",
            is_held: hold.child_text("Status") == "ON",
        })
    }

    /// Makes a version's lock at least as strong as `lock`.
    pub async fn extend_lock(&self, at: ObjectRef<'_>, lock: Lock) -> Result<(), S3Error> {
        let current = self.lock(at).await?;
        let extended = Lock {
            retain_until: lock.retain_until.max(current.retain_until),
            is_compliance: lock.is_compliance || current.is_compliance,
            ..lock
        };
        if extended.retention() != current.retention()
            && let Some((mode, date)) = extended.retention()
        {
            let mut spec = at.request_spec(Method::PUT);
            spec.query.push(("retention", ""));
            let fields = format!("<Mode>{mode}</Mode><RetainUntilDate>{date}</RetainUntilDate>");
            self.send_with_retry(&spec, &format!("<Retention>{fields}</Retention>")).await?;
        }
        if lock.is_held && !current.is_held {
            let mut spec = at.request_spec(Method::PUT);
            spec.query.push(("legal-hold", ""));
            self.send_with_retry(&spec, "<LegalHold><Status>ON</Status></LegalHold>").await?;
        }
        Ok(())
    }

    async fn lock_document(&self, at: ObjectRef<'_>, name: &str) -> Result<Element, S3Error> {
        let mut spec = at.request_spec(Method::GET);
        spec.query.push((name, ""));
        match self.send_with_retry(&spec, "").await {
            // MinIO sends this code with status 400.
            Err(error) if error.code() == "NoSuchObjectLockConfiguration" || error.is_missing() => {
                Ok(Element::default())
            }
            response => response?.xml(),
        }
    }
}
