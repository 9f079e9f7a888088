//! Creating, listing, describing, updating and deleting namespaces.

use flaredb_proto::{
    v1::{
        CreateNamespaceRequest, DeleteNamespaceRequest, DescribeNamespaceRequest, ListNamespacesRequest,
        Namespace, UpdateNamespaceRequest, namespace_quotas_client::NamespaceQuotasClient,
        namespaces_client::NamespacesClient,
    },
    validate,
};

use crate::{
    Error, RdbClient, check,
    client::{CallPolicy, RESPONSE_BYTES_MAX},
};

/// The namespace management API, from [`RdbClient::namespaces`].
#[derive(Debug, Clone)]
pub struct Namespaces(pub(crate) RdbClient);

impl Namespaces {
    /// Creates a namespace.
    ///
    /// # Errors
    /// [`Error::AlreadyExists`] if the name is taken.
    pub async fn create(&self, request: CreateNamespaceRequest) -> Result<Namespace, Error> {
        check::from_validation(validate::create_namespace(&request))?;
        let send =
            |channel, request| async move { NamespacesClient::new(channel).create_namespace(request).await };
        self.0.call(CallPolicy::ONCE, request, send).await
    }

    /// Lists the namespaces that the caller may read.
    pub async fn list(&self) -> Result<Vec<Namespace>, Error> {
        let send = |channel, request| async move {
            let mut client = NamespacesClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
            client.list_namespaces(request).await
        };
        Ok(self.0.call(CallPolicy::READ, ListNamespacesRequest {}, send).await?.namespaces)
    }

    /// Describes one namespace.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the namespace does not exist.
    pub async fn describe(&self, name: &str) -> Result<Namespace, Error> {
        check::from_validation(validate::namespace_reference(name))?;
        let request = DescribeNamespaceRequest { name: name.to_owned() };
        let send = |channel, request| async move {
            NamespacesClient::new(channel).describe_namespace(request).await
        };
        self.0.call(CallPolicy::READ, request, send).await
    }

    /// Changes the quotas of a namespace that belongs to no project.
    pub async fn update(&self, request: UpdateNamespaceRequest) -> Result<Namespace, Error> {
        let send = |channel, request| async move {
            NamespaceQuotasClient::new(channel).update_namespace(request).await
        };
        self.0.call(CallPolicy::ONCE, request, send).await
    }

    /// Deletes a namespace and all its records.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the namespace does not exist.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        check::from_validation(validate::namespace_reference(name))?;
        let request = DeleteNamespaceRequest { name: name.to_owned() };
        let send =
            |channel, request| async move { NamespacesClient::new(channel).delete_namespace(request).await };
        self.0.call(CallPolicy::ONCE, request, send).await.map(drop)
    }
}
