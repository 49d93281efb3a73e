//! gRPC service `Cluster`: members, join tokens, certificates, alarms and backups.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream, stream::BoxStream};
use tonic::{Request, Response, Status};
use trireme_auth::caller_of;
use trireme_base::status::ApiError;
use trireme_client::token::TokenRole;
use trireme_pki::{NewToken, TokenSummary};
use trireme_proto::v1::{
    BackupChunk, BackupRequest, ClearAlarmRequest, ClearAlarmResponse, CreateTokenRequest, CreateTokenResponse,
    CreateUserCertificateRequest, CreateUserCertificateResponse, JoinRequest, JoinResponse, JoinRole,
    ListTokensRequest, ListTokensResponse, PromoteMemberRequest, PromoteMemberResponse, ReadAuditRequest,
    ReadAuditResponse, RemoveMemberRequest, RemoveMemberResponse, RenewCertificateRequest, RenewCertificateResponse,
    RevokeTokenRequest, RevokeTokenResponse, RotateTokenKeyRequest, RotateTokenKeyResponse, StatusRequest,
    StatusResponse, TokenInfo, TransferLeadershipRequest, TransferLeadershipResponse,
    cluster_server::{Cluster, ClusterServer},
};

use super::backup;
use crate::handlers::cluster::{ClusterService, alarms, audit};

impl ClusterService {
    /// Wraps the service for the router.
    #[must_use]
    pub fn into_server(self: Arc<Self>) -> ClusterServer<Self> {
        const MESSAGE_MAX_BYTES: usize = 128 << 10;
        ClusterServer::from_arc(self).max_decoding_message_size(MESSAGE_MAX_BYTES)
    }
}

fn role_to_wire(role: TokenRole) -> i32 {
    let role = match role {
        TokenRole::Server => JoinRole::Server,
        TokenRole::Node => JoinRole::Node,
    };
    role as i32
}

fn role_from_wire(role: i32) -> Result<TokenRole, ApiError> {
    match JoinRole::try_from(role) {
        Ok(JoinRole::Server) => Ok(TokenRole::Server),
        Ok(JoinRole::Node) => Ok(TokenRole::Node),
        Ok(JoinRole::Unspecified) | Err(_) => Err(ApiError::bad_request("a token's role must be server or node")),
    }
}

fn token_info(token: TokenSummary) -> TokenInfo {
    TokenInfo {
        id: token.id,
        role: role_to_wire(token.role),
        expires_at_seconds: token.expires_at_seconds,
        description: token.description,
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    type BackupStream = BoxStream<'static, Result<BackupChunk, Status>>;

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        caller_of(&request)?;
        Ok(Response::new(self.accept_join(request.into_inner()).await?))
    }

    async fn renew_certificate(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<RenewCertificateResponse>, Status> {
        let identity = caller_of(&request)?;
        let certificate_pem = self.renew(identity, &request.get_ref().csr_pem).await?;
        Ok(Response::new(RenewCertificateResponse {
            certificate_pem,
            certificate_authorities: self.authorities.present().trusted_pem.clone(),
        }))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        caller_of(&request)?;
        Ok(Response::new(self.members_status().await))
    }

    async fn remove_member(
        &self,
        request: Request<RemoveMemberRequest>,
    ) -> Result<Response<RemoveMemberResponse>, Status> {
        caller_of(&request)?;
        self.control.remove(request.get_ref().id).await?;
        Ok(Response::new(RemoveMemberResponse {}))
    }

    async fn promote_member(
        &self,
        request: Request<PromoteMemberRequest>,
    ) -> Result<Response<PromoteMemberResponse>, Status> {
        caller_of(&request)?;
        self.control.promote(request.get_ref().id).await?;
        Ok(Response::new(PromoteMemberResponse {}))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipResponse>, Status> {
        caller_of(&request)?;
        self.control.transfer_leadership(request.get_ref().to).await?;
        Ok(Response::new(TransferLeadershipResponse {}))
    }

    async fn backup(&self, request: Request<BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        caller_of(&request)?;
        // The backup must contain the record that the recovery key opens.
        let recovery_key_id = self.recovery.ensure().await.map_err(ApiError::from)?;
        let backup = self.control.backup().await?;
        tracing::info!(revision = backup.header.revision, "backup started");
        Ok(Response::new(backup::chunks(backup, recovery_key_id)))
    }

    async fn clear_alarm(&self, request: Request<ClearAlarmRequest>) -> Result<Response<ClearAlarmResponse>, Status> {
        caller_of(&request)?;
        let request = request.get_ref();
        let kind = alarms::kind_from_wire(&request.kind)?;
        let was_raised = self.control.clear_alarm(kind, request.member_id).await?;
        Ok(Response::new(ClearAlarmResponse { was_raised }))
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenResponse>, Status> {
        caller_of(&request)?;
        let request = request.into_inner();
        let new = NewToken {
            role: role_from_wire(request.role)?,
            ttl: Duration::from_secs(request.ttl_seconds),
            description: request.description,
        };
        let (token, summary) = self.tokens.create(new).await.map_err(ApiError::from)?;
        Ok(Response::new(CreateTokenResponse {
            info: Some(token_info(summary)),
            token: token.to_string(),
        }))
    }

    async fn list_tokens(&self, request: Request<ListTokensRequest>) -> Result<Response<ListTokensResponse>, Status> {
        caller_of(&request)?;
        let tokens = self.tokens.list().await.map_err(ApiError::from)?;
        Ok(Response::new(ListTokensResponse {
            tokens: tokens.into_iter().map(token_info).collect(),
        }))
    }

    async fn revoke_token(
        &self,
        request: Request<RevokeTokenRequest>,
    ) -> Result<Response<RevokeTokenResponse>, Status> {
        caller_of(&request)?;
        self.tokens
            .revoke(&request.get_ref().id)
            .await
            .map_err(ApiError::from)?;
        Ok(Response::new(RevokeTokenResponse {}))
    }
    async fn create_user_certificate(
        &self,
        request: Request<CreateUserCertificateRequest>,
    ) -> Result<Response<CreateUserCertificateResponse>, Status> {
        caller_of(&request)?;
        let (certificate_pem, expires_at_seconds) = self.certify_user(request.get_ref()).await?;
        let members = self.control.members().into_iter();
        Ok(Response::new(CreateUserCertificateResponse {
            certificate_pem,
            expires_at_seconds,
            servers: members.map(|member| member.api_address).collect(),
            certificate_authorities: self.authorities.present().trusted_pem.clone(),
        }))
    }

    type ReadAuditStream = BoxStream<'static, Result<ReadAuditResponse, Status>>;

    async fn read_audit(&self, request: Request<ReadAuditRequest>) -> Result<Response<Self::ReadAuditStream>, Status> {
        caller_of(&request)?;
        let messages = audit::messages(self.audit_records(request.get_ref()).await);
        Ok(Response::new(stream::iter(messages.into_iter().map(Ok)).boxed()))
    }

    async fn rotate_token_key(
        &self,
        request: Request<RotateTokenKeyRequest>,
    ) -> Result<Response<RotateTokenKeyResponse>, Status> {
        caller_of(&request)?;
        let rotated = self.token_keys.rotate(request.get_ref().revoke_older).await;
        let key_id = rotated.map_err(ApiError::from)?;
        Ok(Response::new(RotateTokenKeyResponse { key_id }))
    }
}
