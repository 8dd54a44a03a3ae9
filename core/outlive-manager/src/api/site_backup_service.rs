//! The gRPC service for the backup and the restore of a whole site.

use outlive_proto::v1::site_backup_server::SiteBackup;
use outlive_proto::v1::{
    DescribeSiteRequest, Identity, RestoreIdentityRequest, RestorePurposeRequest, RestorePurposeResponse,
    RestoreTrustRequest, RestoreTrustResponse, SiteDescription,
};
use tonic::{Request, Response, Status, async_trait};

use crate::api::service::Service;

#[async_trait]
impl SiteBackup for Service {
    async fn describe_site(
        &self,
        request: Request<DescribeSiteRequest>,
    ) -> Result<Response<SiteDescription>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared.membership.describe_site(&caller, &request.deputy_request)
        })
        .await
    }

    async fn restore_identity(
        &self,
        request: Request<RestoreIdentityRequest>,
    ) -> Result<Response<Identity>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared
                .membership
                .restore_identity(&caller, request.identity.unwrap_or_default())
                .await
        })
        .await
    }

    async fn restore_purpose(
        &self,
        request: Request<RestorePurposeRequest>,
    ) -> Result<Response<RestorePurposeResponse>, Status> {
        self.run(request, |shared, _, request| async move {
            shared
                .units
                .restore_purpose(&request.name, &request.purpose.unwrap_or_default())
                .await?;
            Ok(RestorePurposeResponse {})
        })
        .await
    }

    async fn restore_trust(
        &self,
        request: Request<RestoreTrustRequest>,
    ) -> Result<Response<RestoreTrustResponse>, Status> {
        self.run(request, |shared, caller, request| async move {
            shared
                .membership
                .restore_trust(&caller, &request.predecessors)
                .await
        })
        .await
    }
}
