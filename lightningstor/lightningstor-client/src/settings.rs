//! Buckets and their settings. Configuration documents are passed through unchanged.

use http::{
    HeaderValue, Method,
    header::{ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, SERVER},
};

use crate::{S3, S3Error, request::RequestSpec, xml::Element};

fn bucket_request<'a>(method: Method, bucket: &'a str, setting: &'a str) -> RequestSpec<'a> {
    let query = if setting.is_empty() { Vec::new() } else { vec![(setting, "")] };
    RequestSpec { method, bucket, query, ..RequestSpec::default() }
}

impl S3 {
    /// Creates a bucket. Succeeds if the caller already owns it.
    pub async fn create_bucket(&self, bucket: &str) -> Result<(), S3Error> {
        match self.send_with_retry(&bucket_request(Method::PUT, bucket, ""), "").await {
            Err(error) if error.code() != "BucketAlreadyOwnedByYou" => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes a bucket, which must be empty.
    pub async fn delete_bucket(&self, bucket: &str) -> Result<(), S3Error> {
        self.send_with_retry(&bucket_request(Method::DELETE, bucket, ""), "").await.map(drop)
    }

    /// Returns a configuration document, or `None` if it is unset or the server does not support it.
    ///
    /// # Errors
    /// If the bucket does not exist or the request fails.
    pub async fn setting(&self, bucket: &str, setting: &str) -> Result<Option<String>, S3Error> {
        match self.document(bucket, setting).await {
            Ok(document) => Ok(Some(document)),
            Err(error) if error.code() == "NoSuchBucket" => Err(error),
            Err(error) if error.is_missing() || error.is_unsupported() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns a configuration document that must exist.
    ///
    /// # Errors
    /// If the setting is unset or the request fails.
    pub async fn document(&self, bucket: &str, setting: &str) -> Result<String, S3Error> {
        Ok(self.send_with_retry(&bucket_request(Method::GET, bucket, setting), "").await?.text)
    }

    /// Returns the `Server` header of the service that has a bucket, such as `MinIO`. It may be empty.
    ///
    /// # Errors
    /// If the bucket does not exist or the request fails.
    pub async fn server_name(&self, bucket: &str) -> Result<String, S3Error> {
        let response = self.send_with_retry(&bucket_request(Method::HEAD, bucket, ""), "").await?;
        Ok(crate::text(&response.headers, SERVER.as_str()).unwrap_or_default().to_owned())
    }

    /// Whether a browser may upload to a bucket from an origin that no configuration names.
    pub async fn allows_any_origin(&self, bucket: &str) -> bool {
        let mut preflight = bucket_request(Method::OPTIONS, bucket, "");
        preflight.headers.insert(ORIGIN, HeaderValue::from_static("https://origin.invalid"));
        preflight.headers.insert(ACCESS_CONTROL_REQUEST_METHOD, HeaderValue::from_static("PUT"));
        let response = self.send_with_retry(&preflight, "").await;
        response.is_ok_and(|response| response.headers.contains_key(ACCESS_CONTROL_ALLOW_ORIGIN))
    }

    /// Deletes a configuration document. Succeeds if it does not exist.
    pub async fn unset(&self, bucket: &str, setting: &str) -> Result<(), S3Error> {
        self.send_with_retry(&bucket_request(Method::DELETE, bucket, setting), "").await.map(drop)
    }

    /// Replaces a configuration document.
    pub async fn set(&self, bucket: &str, setting: &str, document: &str) -> Result<(), S3Error> {
        self.send_with_retry(&bucket_request(Method::PUT, bucket, setting), document).await.map(drop)
    }

    /// Returns the versioning status, `Enabled` or `Suspended`, or `None` if versioning was never configured.
    pub async fn versioning(&self, bucket: &str) -> Result<Option<String>, S3Error> {
        let Some(document) = self.setting(bucket, "versioning").await? else { return Ok(None) };
        let status = Element::parse(&document).unwrap_or_default().child_text("Status").to_owned();
        Ok(Some(status).filter(|status| !status.is_empty()))
    }

    /// Sets the versioning status to `Enabled` or `Suspended`.
    pub async fn set_versioning(&self, bucket: &str, status: &str) -> Result<(), S3Error> {
        let document = format!(
            "<VersioningConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Status>{status}</Status>\
             </VersioningConfiguration>"
        );
        self.set(bucket, "versioning", &document).await
    }
}
