//! The calls of `outlive backup --all` and `outlive restore`. `site.proto` describes them.

use outlive_proto::v1;
use outlive_proto::v1::site_backup_client::SiteBackupClient;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::{Result, Session};

#[doc(hidden)]
impl Session {
    pub fn describe_site(&self, deputy_request: &[u8]) -> Result<v1::SiteDescription> {
        let request = v1::DescribeSiteRequest {
            deputy_request: deputy_request.to_vec(),
        };
        self.call_site_backup(
            "",
            |mut client| async move { client.describe_site(request).await },
        )
    }

    pub fn restore_identity(&self, identity: v1::Identity) -> Result<v1::Identity> {
        let request = v1::RestoreIdentityRequest {
            identity: Some(identity),
        };
        self.call_site_backup(
            "",
            |mut client| async move { client.restore_identity(request).await },
        )
    }

    pub fn restore_purpose(&self, name: &str, purpose: v1::RegionPurpose) -> Result<()> {
        let request = v1::RestorePurposeRequest {
            name: name.to_owned(),
            purpose: Some(purpose),
        };
        self.call_site_backup(
            name,
            |mut client| async move { client.restore_purpose(request).await },
        )?;
        Ok(())
    }

    pub fn restore_trust(&self, predecessors: String) -> Result<v1::RestoreTrustResponse> {
        let request = v1::RestoreTrustRequest { predecessors };
        self.call_site_backup(
            "",
            |mut client| async move { client.restore_trust(request).await },
        )
    }

    fn call_site_backup<A, F, Fut>(&self, region: &str, call: F) -> Result<A>
    where
        A: Send + 'static,
        F: FnOnce(SiteBackupClient<Channel>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = std::result::Result<Response<A>, Status>> + Send,
    {
        let client = self.control().site_backup.clone();
        self.call(region, move |_| call(client)).result
    }
}
