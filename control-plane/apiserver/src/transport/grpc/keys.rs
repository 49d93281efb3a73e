//! gRPC service `Keys`: encryption keys, the recovery key, the certificate authority, and the list of certificates.

use tonic::{Request, Response, Status};
use trireme_auth::caller_of;
use trireme_base::status::ApiError;
use trireme_pki::encryption::ClusterKey;
use trireme_proto::v1::{
    AddClusterKeyRequest, AddClusterKeyResponse, AuthorityAction, GetRecoveryKeyRequest, GetRecoveryKeyResponse,
    ListCertificatesRequest, ListCertificatesResponse, ListEncryptionKeysRequest, ListEncryptionKeysResponse,
    RotateAuthorityRequest, RotateAuthorityResponse, RotateClusterKeyRequest, RotateClusterKeyResponse,
    RotateEncryptionKeyRequest, RotateEncryptionKeyResponse,
    keys_server::{Keys, KeysServer},
};

use crate::handlers::KeysService;

impl KeysService {
    /// Wraps the service for the router.
    #[must_use]
    pub fn into_server(self) -> KeysServer<Self> {
        KeysServer::new(self)
    }
}

#[tonic::async_trait]
impl Keys for KeysService {
    async fn rotate_encryption_key(
        &self,
        request: Request<RotateEncryptionKeyRequest>,
    ) -> Result<Response<RotateEncryptionKeyResponse>, Status> {
        caller_of(&request)?;
        let key_id = self.data_keys.rotate().await.map_err(ApiError::from)?;
        tracing::info!(key = key_id, "Secrets are encrypted with a new key from now on");
        Ok(Response::new(RotateEncryptionKeyResponse { key_id }))
    }

    async fn list_encryption_keys(
        &self,
        request: Request<ListEncryptionKeysRequest>,
    ) -> Result<Response<ListEncryptionKeysResponse>, Status> {
        caller_of(&request)?;
        Ok(Response::new(self.encryption_keys().await?))
    }

    async fn get_recovery_key(
        &self,
        request: Request<GetRecoveryKeyRequest>,
    ) -> Result<Response<GetRecoveryKeyResponse>, Status> {
        let caller = caller_of(&request)?;
        let keys = self.recovery.fetch().await.map_err(ApiError::from)?;
        tracing::info!(
            user = caller.user(),
            key = keys.newest().id(),
            "an administrator fetched the recovery key"
        );
        Ok(Response::new(GetRecoveryKeyResponse {
            key_id: keys.newest().id(),
            key: keys.to_string(),
        }))
    }

    async fn rotate_cluster_key(
        &self,
        request: Request<RotateClusterKeyRequest>,
    ) -> Result<Response<RotateClusterKeyResponse>, Status> {
        caller_of(&request)?;
        self.replace_cluster_key(request.get_ref()).await?;
        Ok(Response::new(RotateClusterKeyResponse {}))
    }

    async fn add_cluster_key(
        &self,
        request: Request<AddClusterKeyRequest>,
    ) -> Result<Response<AddClusterKeyResponse>, Status> {
        caller_of(&request)?;
        let key = ClusterKey::parse(&request.get_ref().key);
        let key = key.ok_or_else(|| ApiError::bad_request("the cluster key is invalid"))?;
        self.keep_cluster_key(key).await?;
        Ok(Response::new(AddClusterKeyResponse {}))
    }

    async fn list_certificates(
        &self,
        request: Request<ListCertificatesRequest>,
    ) -> Result<Response<ListCertificatesResponse>, Status> {
        caller_of(&request)?;
        let certificates = self.certificates().await?;
        Ok(Response::new(ListCertificatesResponse { certificates }))
    }

    async fn rotate_authority(
        &self,
        request: Request<RotateAuthorityRequest>,
    ) -> Result<Response<RotateAuthorityResponse>, Status> {
        caller_of(&request)?;
        let action = AuthorityAction::try_from(request.get_ref().action);
        let action = action.map_err(|_| ApiError::bad_request("the action is unknown to this server"))?;
        Ok(Response::new(self.replace_authority(action).await?))
    }
}
