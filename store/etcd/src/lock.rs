//! Lock service. The oldest key below the name of a lock holds it.

use std::sync::Arc;

use bytes::Bytes;
use tonic::{Request, Response, Status};
use trireme_kv::{Kv, Op, Txn};
use trireme_proto::etcd::lock as pb;
use trireme_proto::etcd::lock::lock_server;

use super::session::prefix;
use super::{Etcd, convert, errors};

/// Lock service.
pub(super) struct LockService(pub(super) Arc<Etcd>);

#[async_trait::async_trait]
impl lock_server::Lock for LockService {
    async fn lock(&self, request: Request<pb::LockRequest>) -> Result<Response<pb::LockResponse>, Status> {
        let pb::LockRequest { name, lease } = request.into_inner();
        let prefix = prefix(&name)?;
        let lease = self.0.session(lease).await?;
        let created = self.0.create_session_key(&prefix, lease, Bytes::new()).await?;
        let revision = self.0.wait_for_turn(&prefix, &created.session_key).await?;
        let (key, _) = created.session_key.keep();
        Ok(Response::new(pb::LockResponse {
            header: Some(self.0.header(revision)),
            key,
        }))
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Result<Response<pb::UnlockResponse>, Status> {
        let range = convert::key_range(request.into_inner().key, Bytes::new())?;
        let delete = Op::Delete { range, prev_kv: false };
        let txn = Txn {
            success: vec![delete],
            ..Txn::default()
        };
        let response = self.0.store.txn(txn, None).await.map_err(errors::status)?;
        Ok(Response::new(pb::UnlockResponse {
            header: Some(self.0.header(response.revision)),
        }))
    }
}
