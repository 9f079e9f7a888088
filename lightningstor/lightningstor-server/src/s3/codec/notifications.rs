//! A bucket's notification configuration. Each queue in it is a webhook of the bucket's project.

use s3s::{
    S3Request, S3Response, S3Result,
    dto::{
        FilterRule, FilterRuleName, GetBucketNotificationConfigurationInput,
        GetBucketNotificationConfigurationOutput, NotificationConfigurationFilter,
        PutBucketNotificationConfigurationInput, PutBucketNotificationConfigurationOutput,
        QueueConfiguration, S3KeyFilter,
    },
};

use super::{Codec, OperationResult, authorized_bucket, invalid};
use crate::rules::notifications::Subscription;

fn parse_queue(queue: QueueConfiguration) -> S3Result<Subscription> {
    let rules = queue.filter.and_then(|filter| filter.key).and_then(|key| key.filter_rules);
    let mut prefix = None;
    let mut suffix = None;
    for FilterRule { name, value } in rules.unwrap_or_default() {
        // AWS accepts the names in any case.
        let filter = match name.map(|name| name.as_str().to_ascii_lowercase()).as_deref() {
            Some(FilterRuleName::PREFIX) => &mut prefix,
            Some(FilterRuleName::SUFFIX) => &mut suffix,
            _ => return Err(invalid("the name of a filter rule must be prefix or suffix")),
        };
        if filter.replace(value.unwrap_or_default()).is_some() {
            return Err(invalid("a filter may have one prefix and one suffix"));
        }
    }
    Ok(Subscription {
        id: queue.id.unwrap_or_default(),
        arn: queue.queue_arn,
        events: queue.events.into_iter().map(String::from).collect(),
        prefix: prefix.unwrap_or_default(),
        suffix: suffix.unwrap_or_default(),
        ..Subscription::default()
    })
}

fn queue_to_dto(subscription: &Subscription) -> QueueConfiguration {
    let filters =
        [(FilterRuleName::PREFIX, &subscription.prefix), (FilterRuleName::SUFFIX, &subscription.suffix)];
    let rules = filters.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| FilterRule {
        name: Some(FilterRuleName::from_static(name)),
        value: Some(value.clone()),
    });
    let rules = Some(rules.collect::<Vec<_>>()).filter(|rules| !rules.is_empty());
    let key_filter = rules.map(|rules| S3KeyFilter { filter_rules: Some(rules) });
    QueueConfiguration {
        events: subscription.events.iter().cloned().map(Into::into).collect(),
        filter: key_filter.map(|key| NotificationConfigurationFilter { key: Some(key) }),
        id: Some(subscription.id.clone()),
        queue_arn: subscription.arn.clone(),
    }
}

pub(super) async fn get_bucket_notification_configuration(
    _codec: &Codec,
    request: S3Request<GetBucketNotificationConfigurationInput>,
) -> OperationResult<GetBucketNotificationConfigurationOutput> {
    let record = authorized_bucket(&request)?.record;
    Ok(S3Response::new(GetBucketNotificationConfigurationOutput {
        queue_configurations: Some(record.subscriptions.iter().map(queue_to_dto).collect()),
        ..GetBucketNotificationConfigurationOutput::default()
    }))
}

/// Topics, functions and EventBridge were rejected with the document.
pub(super) async fn put_bucket_notification_configuration(
    codec: &Codec,
    request: S3Request<PutBucketNotificationConfigurationInput>,
) -> OperationResult<PutBucketNotificationConfigurationOutput> {
    let bucket = authorized_bucket(&request)?;
    let queues = request.input.notification_configuration.queue_configurations.unwrap_or_default();
    let requested: Vec<_> = queues.into_iter().map(parse_queue).collect::<S3Result<_>>()?;
    let replace = |subscriptions: &mut Vec<Subscription>| {
        subscriptions.clone_from(&requested);
        Ok(())
    };
    codec.objects.edit_subscriptions(&bucket, replace).await?;
    Ok(S3Response::new(PutBucketNotificationConfigurationOutput {}))
}
