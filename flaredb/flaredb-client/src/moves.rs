//! Migration of a namespace's records from another store, and back to it.

use flaredb_proto::{
    v1::{
        BeginImportRequest, EndImportRequest, ImportRequest, LeaveRequest, Namespace,
        moves_client::MovesClient,
    },
    validate,
};

use crate::{Error, RdbClient, check, client::CallPolicy};

/// The migration API, from [`RdbClient::moves`]. Every step is idempotent and is retried automatically.
#[derive(Debug, Clone)]
pub struct Moves(pub(crate) RdbClient);

impl Moves {
    /// Starts an import, or resumes one started in another epoch.
    ///
    /// # Errors
    /// [`Error::NotNow`] if the namespace has records of its own, or another process now owns the migration.
    pub async fn begin_import(&self, request: BeginImportRequest) -> Result<Namespace, Error> {
        check::from_validation(validate::begin_import(&request))?;
        let send = |channel, request| async move { MovesClient::new(channel).begin_import(request).await };
        self.0.call(CallPolicy::IDEMPOTENT, request, send).await
    }

    /// Imports records or whole revisions.
    ///
    /// # Errors
    /// [`Error::NotNow`] if another process now owns the migration.
    pub async fn import(&self, request: ImportRequest) -> Result<Namespace, Error> {
        check::from_validation(validate::import(&request))?;
        let send = |channel, request| async move { MovesClient::new(channel).import(request).await };
        self.0.call(CallPolicy::IDEMPOTENT, request, send).await
    }

    /// Finishes the import and opens the namespace to its service.
    ///
    /// # Errors
    /// [`Error::NotNow`] if another process now owns the migration.
    pub async fn end_import(&self, request: EndImportRequest) -> Result<Namespace, Error> {
        let send = |channel, request| async move { MovesClient::new(channel).end_import(request).await };
        self.0.call(CallPolicy::IDEMPOTENT, request, send).await
    }

    /// Closes the namespace so that its records can migrate back to the other store.
    ///
    /// # Errors
    /// [`Error::NotNow`] if another process now owns the migration.
    pub async fn leave(&self, request: LeaveRequest) -> Result<Namespace, Error> {
        let send = |channel, request| async move { MovesClient::new(channel).leave(request).await };
        self.0.call(CallPolicy::IDEMPOTENT, request, send).await
    }
}
