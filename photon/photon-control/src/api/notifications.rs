//! The `Notifications` service.

use photon_join_proto::cloud::{
    AddChannelRequest, ChannelRequest, Empty, ListChannelsResponse, NotificationChannel,
    notifications_server::Notifications,
};
use photon_runtime::Action;
use tonic::{Request, Response};

use super::{Api, Reply};

#[tonic::async_trait]
impl Notifications for Api {
    async fn add_channel(&self, request: Request<AddChannelRequest>) -> Reply<NotificationChannel> {
        let request = self.authorize_operator(request, Action::Admin)?;
        Ok(Response::new(self.control()?.notifications.add(request).await?))
    }

    async fn list_channels(&self, request: Request<Empty>) -> Reply<ListChannelsResponse> {
        self.authorize_operator(request, Action::Read)?;
        Ok(Response::new(ListChannelsResponse { channels: self.control()?.notifications.list().await }))
    }

    async fn remove_channel(&self, request: Request<ChannelRequest>) -> Reply<Empty> {
        let name = self.authorize_operator(request, Action::Admin)?.name;
        self.control()?.notifications.remove(&name).await?;
        Ok(Response::new(Empty {}))
    }

    async fn test_channel(&self, request: Request<ChannelRequest>) -> Reply<Empty> {
        let name = self.authorize_operator(request, Action::Admin)?.name;
        self.control()?.notifications.test(&name).await?;
        Ok(Response::new(Empty {}))
    }
}
