//! Operations on a bucket's CORS configuration.

use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        CORSConfiguration, CORSRule, DeleteBucketCorsInput, DeleteBucketCorsOutput, GetBucketCorsInput,
        GetBucketCorsOutput, PutBucketCorsInput, PutBucketCorsOutput,
    },
};

use super::{Codec, OperationResult, authorized_bucket, not_configured};
use crate::{
    metadata::records::BucketRecord,
    rules::cors::{self, CorsRule},
};

const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

fn parse_configuration(configuration: CORSConfiguration) -> S3Result<Vec<CorsRule>> {
    let rules = configuration.cors_rules;
    if rules.is_empty() || rules.len() > cors::RULES_MAX {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    rules.into_iter().map(parse_rule).collect()
}

fn parse_rule(rule: CORSRule) -> S3Result<CorsRule> {
    let rule = CorsRule {
        id: rule.id,
        origins: rule.allowed_origins,
        methods: rule.allowed_methods,
        headers: rule.allowed_headers.unwrap_or_default(),
        exposed_headers: rule.expose_headers.unwrap_or_default(),
        max_age_s: rule.max_age_seconds,
    };
    let invalid = |message| S3Error::with_message(S3ErrorCode::InvalidRequest, message);
    if let Some(method) = rule.methods.iter().find(|method| !METHODS.contains(&method.as_str())) {
        let message = format!("Found unsupported HTTP method in CORS config. Unsupported method is {method}");
        return Err(invalid(message));
    }
    let patterns = rule.origins.iter().chain(&rule.headers);
    if let Some(pattern) = patterns.into_iter().find(|pattern| pattern.matches('*').count() > 1) {
        return Err(invalid(format!("{pattern:?} can not have more than one wildcard.")));
    }
    Ok(rule)
}

fn rules_to_dto(rules: &[CorsRule]) -> Vec<CORSRule> {
    let non_empty = |list: &Vec<String>| (!list.is_empty()).then(|| list.clone());
    let to_dto = |rule: &CorsRule| CORSRule {
        id: rule.id.clone(),
        allowed_origins: rule.origins.clone(),
        allowed_methods: rule.methods.clone(),
        allowed_headers: non_empty(&rule.headers),
        expose_headers: non_empty(&rule.exposed_headers),
        max_age_seconds: rule.max_age_s,
    };
    rules.iter().map(to_dto).collect()
}

pub(super) async fn get_bucket_cors(
    _codec: &Codec,
    request: S3Request<GetBucketCorsInput>,
) -> OperationResult<GetBucketCorsOutput> {
    let record = authorized_bucket(&request)?.record;
    if record.cors.is_empty() {
        return not_configured(S3ErrorCode::NoSuchCORSConfiguration);
    }
    Ok(S3Response::new(GetBucketCorsOutput { cors_rules: Some(rules_to_dto(&record.cors)) }))
}

pub(super) async fn put_bucket_cors(
    codec: &Codec,
    request: S3Request<PutBucketCorsInput>,
) -> OperationResult<PutBucketCorsOutput> {
    let bucket = authorized_bucket(&request)?;
    let rules = parse_configuration(request.input.cors_configuration)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.cors = rules.clone()).await?;
    Ok(S3Response::new(PutBucketCorsOutput {}))
}

pub(super) async fn delete_bucket_cors(
    codec: &Codec,
    request: S3Request<DeleteBucketCorsInput>,
) -> OperationResult<DeleteBucketCorsOutput> {
    let bucket = authorized_bucket(&request)?;
    codec.objects.configure(&bucket, |record: &mut BucketRecord| record.cors.clear()).await?;
    Ok(S3Response::new(DeleteBucketCorsOutput {}))
}
