//! The API for webhooks and subscriptions.

mod spec;

use lightningstor_proto::v1::{
    self, CreateSubscriptionRequest, DeleteSubscriptionRequest, DeleteSubscriptionResponse,
    DeleteWebhookRequest, DeleteWebhookResponse, ListWebhooksRequest, ListWebhooksResponse,
    PutWebhookRequest, Webhook, webhooks_server::Webhooks,
};
use metadata_store::{MetadataStore as _, Record, StoreError, Version};
use photon_projects::{Project, Projects};
use photon_runtime::{Action, advice::invalid_field};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use self::spec::{WebhookSpec, check_name};
use super::{
    buckets::{find_editable, object_status},
    find_project, parse_page, require_field, store_status,
    visibility::{self, Caller},
};
use crate::{
    accounting::quotas::BucketUsage,
    background::webhooks::{DestinationError, Destinations},
    catalog::Bucket,
    metadata::{
        keys,
        webhooks::{EventRecord, WebhookFailureRecord, WebhookRecord},
    },
    objects::Objects,
    rules::notifications::{self, Format, Subscription, SubscriptionError},
};

const DEFAULT_EVENTS: [&str; 2] = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"];

/// Implements the `Webhooks` gRPC service.
#[derive(Debug)]
pub(crate) struct WebhooksApi {
    pub(crate) objects: Objects,
    pub(crate) projects: Projects,
    pub(crate) destinations: Destinations,
    pub(crate) region: String,
}

fn subscription_to_proto(bucket: &Bucket, subscription: &Subscription) -> v1::Subscription {
    let destination = notifications::parse_arn(&subscription.arn, &bucket.record.account.0);
    v1::Subscription {
        id: subscription.id.clone(),
        bucket: bucket.name.clone(),
        webhook: destination.map(|(_, name)| name.to_owned()).unwrap_or_default(),
        events: subscription.events.clone(),
        prefix: subscription.prefix.clone(),
        suffix: subscription.suffix.clone(),
        format: subscription.format.name().to_owned(),
    }
}

impl WebhooksApi {
    /// Finds a project that the caller may change, and the record of its webhook `name`.
    async fn find(
        &self,
        caller: &Caller,
        project: &str,
        name: &str,
    ) -> Result<(Project, Option<Record>), Status> {
        check_name("name", name)?;
        let project = find_project(&self.projects, caller, project).await?;
        caller.allow(Action::Write, &project.id)?;
        photon_runtime::audit::current().set_project(&project.id);
        let entry = self.objects.store.get(&keys::webhook(&project.id, name), Version::ABSENT).await;
        Ok((project, entry.map_err(|error| store_status(&error))?))
    }

    /// Describes webhooks with the state of their queues.
    async fn describe(&self, webhooks: Vec<WebhookRecord>) -> Result<Vec<Webhook>, Status> {
        if webhooks.is_empty() {
            return Ok(Vec::new());
        }
        let mut buckets = self.objects.all_buckets().await.map_err(|error| object_status(&error))?;
        buckets.retain(|bucket| !bucket.record.subscriptions.is_empty());
        let mut described = Vec::new();
        for webhook in webhooks {
            described
                .push(self.webhook_to_proto(webhook, &buckets).await.map_err(|error| store_status(&error))?);
        }
        Ok(described)
    }

    async fn webhook_to_proto(
        &self,
        webhook: WebhookRecord,
        buckets: &[Bucket],
    ) -> Result<Webhook, StoreError> {
        let store = &self.objects.store;
        let queue = keys::events(webhook.id);
        let failure_key = keys::webhook_failure(webhook.id);
        let (usage, oldest, failure) = tokio::try_join!(
            BucketUsage::read(store, webhook.id),
            store.scan(&queue, 1, None),
            store.get(&failure_key, Version::ABSENT),
        )?;
        let oldest = oldest.records.first().map(Record::decode::<EventRecord>).transpose()?;
        let failure = failure.as_ref().map(Record::decode::<WebhookFailureRecord>).transpose()?;
        let mut subscriptions = Vec::new();
        for bucket in buckets {
            let own =
                bucket.record.subscriptions.iter().filter(|subscription| subscription.webhook == webhook.id);
            subscriptions.extend(own.map(|subscription| subscription_to_proto(bucket, subscription)));
        }
        Ok(Webhook {
            arn: Format::Aws.arn(&self.region, &webhook.account, &webhook.name),
            minio_arn: Format::Minio.arn(&self.region, &webhook.account, &webhook.name),
            name: webhook.name,
            project_name: self.projects.name(&webhook.project),
            project: webhook.project,
            origin: webhook.origin,
            has_token: webhook.has_token,
            is_signed: webhook.is_signed,
            is_unrestricted: webhook.is_unrestricted,
            pending_events: u64::try_from(usage.used().objects).unwrap_or_default(),
            pending_events_max: usage.quota().and_then(|quota| quota.objects).unwrap_or_default(),
            oldest_event_unix_ms: oldest.map_or(0, |event| event.unix_ms),
            error: failure.map(|failure| failure.error).unwrap_or_default(),
            subscriptions,
        })
    }
}

#[tonic::async_trait]
impl Webhooks for WebhooksApi {
    async fn put_webhook(&self, request: Request<PutWebhookRequest>) -> Result<Response<Webhook>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let request = request.into_inner();
        let spec = WebhookSpec::parse(&request)?;
        let (project, entry) = self.find(&caller, &request.project, &request.name).await?;
        self.objects.applications_gate.require("a webhook").await?;
        let is_unrestricted = caller.is_operator();
        // Deliveries check again. A name that does not resolve yet shows as a failure then.
        if !is_unrestricted
            && let Err(DestinationError::Forbidden(reason)) =
                self.destinations.resolve(&spec.url, Some(&project.id)).await
        {
            return Err(invalid_field("url", reason));
        }
        let previous = entry.as_ref().map(Record::decode::<WebhookRecord>).transpose();
        let id =
            previous.map_err(|error| store_status(&error))?.map_or_else(Uuid::now_v7, |previous| previous.id);
        let secrets =
            serde_json::to_string(&spec.secrets).map_err(|error| Status::internal(error.to_string()))?;
        let sealed = self.objects.catalog.sealing().seal(&WebhookRecord::sealing_purpose(id), &secrets);
        let webhook = WebhookRecord {
            id,
            project: project.id,
            account: project.account,
            name: request.name,
            origin: spec.origin(),
            sealed_secrets: sealed.map_err(|error| Status::internal(error.to_string()))?,
            has_token: !spec.secrets.token.is_empty(),
            is_signed: !spec.secrets.signing_key.is_empty(),
            ca_pem: request.ca_pem,
            is_unrestricted,
        };
        let version = entry.map_or(Version::ABSENT, |entry| entry.version);
        self.objects
            .put_webhook(&webhook, version, spec.events_max)
            .await
            .map_err(|error| object_status(&error))?;
        Ok(Response::new(self.describe(vec![webhook]).await?.pop().unwrap_or_default()))
    }

    async fn list_webhooks(
        &self,
        request: Request<ListWebhooksRequest>,
    ) -> Result<Response<ListWebhooksResponse>, Status> {
        let caller = Caller::admit(&request, Action::Read)?;
        let ListWebhooksRequest { project, page_size, page_token } = request.into_inner();
        let prefix = match project.is_empty() && caller.sees_all() {
            true => keys::WEBHOOKS.to_owned(),
            false => keys::webhooks(&find_project(&self.projects, &caller, &project).await?.id),
        };
        let page = parse_page(page_size, page_token)?;
        let page = visibility::page(&self.objects.store, &prefix, page, |_entry| Ok(true)).await;
        let (entries, next_page_token) = page.map_err(|error| store_status(&error))?;
        let webhooks = entries.iter().map(Record::decode).collect::<Result<_, _>>();
        let webhooks = self.describe(webhooks.map_err(|error| store_status(&error))?).await?;
        Ok(Response::new(ListWebhooksResponse { webhooks, next_page_token }))
    }

    async fn delete_webhook(
        &self,
        request: Request<DeleteWebhookRequest>,
    ) -> Result<Response<DeleteWebhookResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteWebhookRequest { project, name, force } = request.into_inner();
        let (_, entry) = self.find(&caller, &project, &name).await?;
        let not_found =
            || Status::not_found(format!("there is no webhook {name:?}; see: photon storage webhook list"));
        let entry = entry.ok_or_else(not_found)?;
        self.objects.delete_webhook(&entry, force).await.map_err(|error| object_status(&error))?;
        Ok(Response::new(DeleteWebhookResponse {}))
    }

    async fn create_subscription(
        &self,
        request: Request<CreateSubscriptionRequest>,
    ) -> Result<Response<v1::Subscription>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let CreateSubscriptionRequest { bucket, webhook, id, mut events, prefix, suffix, format } =
            request.into_inner();
        require_field("bucket", &bucket)?;
        check_name("webhook", &webhook)?;
        let format = match format.as_str() {
            "" | "aws" => Format::Aws,
            "minio" => Format::Minio,
            _ => return Err(invalid_field("format", "expected aws or minio")),
        };
        if events.is_empty() {
            events = DEFAULT_EVENTS.map(str::to_owned).to_vec();
        }
        let bucket = find_editable(&self.objects, &caller, &bucket).await?;
        let arn = format.arn(&self.region, &bucket.record.account.0, &webhook);
        let subscription = Subscription { id, arn, events, prefix, suffix, ..Subscription::default() };
        let add = |subscriptions: &mut Vec<Subscription>| {
            subscriptions.push(subscription.clone());
            Ok(())
        };
        let subscriptions =
            self.objects.edit_subscriptions(&bucket, add).await.map_err(|error| object_status(&error))?;
        let added = subscriptions.last().map(|added| subscription_to_proto(&bucket, added));
        Ok(Response::new(added.unwrap_or_default()))
    }

    async fn delete_subscription(
        &self,
        request: Request<DeleteSubscriptionRequest>,
    ) -> Result<Response<DeleteSubscriptionResponse>, Status> {
        let caller = Caller::admit(&request, Action::Write)?;
        let DeleteSubscriptionRequest { bucket, id } = request.into_inner();
        require_field("bucket", &bucket)?;
        require_field("id", &id)?;
        let bucket = find_editable(&self.objects, &caller, &bucket).await?;
        let remove = |subscriptions: &mut Vec<Subscription>| {
            let index = subscriptions.iter().position(|subscription| subscription.id == id);
            subscriptions.remove(
                index.ok_or_else(|| SubscriptionError::NoSubscription(id.chars().take(255).collect()))?,
            );
            Ok(())
        };
        self.objects.edit_subscriptions(&bucket, remove).await.map_err(|error| object_status(&error))?;
        Ok(Response::new(DeleteSubscriptionResponse {}))
    }
}
