//! KV service: reads and writes keys.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use tonic::{Request, Response, Status};
use trireme_kv::flow_control::{Flow, PriorityLevel, Requester, ResponseReservation, attach_reservation};
use trireme_kv::pages::PageCursor;
use trireme_kv::{
    Consistency, KeyValue, Kv, Op, OpResponse, Order, RangeRequest, RangeResponse, Revision, RevisionFilter, Txn,
    TxnResponse,
};
use trireme_proto::etcd::server as pb;
use trireme_proto::etcd::server::kv_server;
use trireme_proto::etcd::server::request_op::Request as WireOp;

use super::encoded_response::encoded_response;
use super::priority::{self, Call, classify};
use super::{Etcd, convert, errors, limits};

/// KV service.
pub(super) struct KvService(pub(super) Arc<Etcd>);

#[async_trait::async_trait]
impl kv_server::Kv for KvService {
    type RangeStreamStream = BoxStream<'static, Result<pb::RangeStreamResponse, Status>>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let flow = priority::flow(&request);
        let request = request.into_inner();
        if request.range_end.is_empty() {
            return self.one_key(flow, request).await;
        }
        let consistency = consistency(&request);
        let range = convert::range_request(request)?;
        let (level, _) = classify(Call::Range(&range));
        let requester = Requester { level, flow };
        let room = self.0.flow_control().check_queue(requester);
        room.map_err(|refused| errors::status(refused.into()))?;
        self.0.store.read_barrier(consistency).await.map_err(errors::status)?;
        let read = self
            .0
            .store
            .node()
            .engine
            .read_sliced(requester, range, encode_kvs)
            .await;
        let (assembled, answer) = read.map_err(errors::status)?;
        let found = i64::try_from(assembled.found).unwrap_or(i64::MAX);
        let rest = pb::RangeResponse {
            header: Some(self.0.header(assembled.revision)),
            kvs: Vec::new(),
            more: assembled.more,
            count: assembled
                .count
                .map_or(found, |count| i64::try_from(count).unwrap_or(i64::MAX)),
        };
        let mut response = encoded_response(&rest, assembled.pieces)?;
        attach_reservation(&mut response, answer);
        Ok(response)
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let flow = priority::flow(&request);
        let request = request.into_inner();
        let consistency = consistency(&request);
        let range = convert::range_request(request)?;
        if range.order != Order::default() {
            return Err(Status::unimplemented("RangeStream does not support custom sort orders"));
        }
        if range.filter != RevisionFilter::default() {
            return Err(Status::unimplemented("RangeStream does not support revision filters"));
        }
        let pieces = RangePieces::new(Arc::clone(&self.0), flow, range, consistency);
        let pieces = stream::unfold(Some(pieces), |pieces| async {
            let mut pieces = pieces?;
            match pieces.next().await {
                Ok((piece, true)) => Some((Ok(piece), Some(pieces))),
                Ok((piece, false)) => Some((Ok(piece), None)),
                Err(status) => Some((Err(status), None)),
            }
        });
        Ok(Response::new(pieces.boxed()))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let flow = priority::flow(&request);
        self.put_key(flow, request.into_inner()).await.map(Response::new)
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let flow = priority::flow(&request);
        match self.one(flow, convert::delete(request.into_inner())?).await? {
            (OpResponse::Delete { deleted, prev_kvs }, revision) => Ok(Response::new(pb::DeleteRangeResponse {
                header: Some(self.0.header(revision)),
                deleted: i64::try_from(deleted).unwrap_or(i64::MAX),
                prev_kvs: prev_kvs.into_iter().map(convert::key_value).collect(),
            })),
            _ => Err(convert::unexpected_outcome()),
        }
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        let flow = priority::flow(&request);
        self.run_txn(flow, request.into_inner()).await.map(Response::new)
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let _seat = self.0.acquire_seat(priority::flow(&request), Call::Small).await?;
        let pb::CompactionRequest { revision, physical } = request.into_inner();
        self.0.store.compact(revision).await.map_err(errors::status)?;
        if physical {
            self.0.store.remove_compacted().await.map_err(errors::status)?;
        }
        Ok(Response::new(pb::CompactionResponse {
            header: Some(self.0.header_now()),
        }))
    }
}

impl KvService {
    pub(super) async fn put_key(&self, flow: Flow, request: pb::PutRequest) -> Result<pb::PutResponse, Status> {
        convert::check_size(&request)?;
        match self.one(flow, convert::put(request)?).await? {
            (OpResponse::Put(prev_kv), revision) => Ok(pb::PutResponse {
                header: Some(self.0.header(revision)),
                prev_kv: prev_kv.map(convert::key_value),
            }),
            _ => Err(convert::unexpected_outcome()),
        }
    }

    pub(super) async fn run_txn(&self, flow: Flow, request: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        convert::check_size(&request)?;
        let reads_here = only_reads_here(&request);
        let txn = convert::txn(request)?;
        let response = if reads_here {
            let _seat = self.0.acquire_seat(flow, Call::Txn(&txn)).await?;
            let looked = self.0.store.read_txn(txn, Consistency::Serializable).await;
            looked.map_err(errors::status)?
        } else {
            self.carry_out(flow, txn).await?
        };
        let header = self.0.header(response.revision);
        Ok(convert::txn_response(response, Some(header)))
    }

    /// Runs a transaction with one operation. Returns its response and the revision.
    async fn one(&self, flow: Flow, op: Op) -> Result<(OpResponse, Revision), Status> {
        let txn = Txn {
            success: vec![op],
            ..Txn::default()
        };
        let mut response = self.carry_out(flow, txn).await?;
        let answer = response.responses.pop().ok_or_else(convert::unexpected_outcome)?;
        Ok((answer, response.revision))
    }

    async fn carry_out(&self, flow: Flow, txn: Txn) -> Result<TxnResponse, Status> {
        let call = Call::Txn(&txn);
        let (level, _) = classify(call);
        let _seat = self.0.acquire_seat(flow, call).await?;
        self.0.store.txn_in(level, txn, None).await.map_err(errors::status)
    }

    /// Reads one key.
    pub(super) async fn one_key(
        &self,
        flow: Flow,
        request: pb::RangeRequest,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        let consistency = consistency(&request);
        let range = convert::range_request(request)?;
        let call = Call::Range(&range);
        let (level, _) = classify(call);
        let _seat = self.0.acquire_seat(flow, call).await?;
        let read = self.0.store.range(range, consistency).await;
        let read = read.map_err(errors::status)?;
        let bytes = read.kvs.iter().map(KeyValue::bytes).sum();
        let mut answer = self.0.flow_control().reserve_response(flow);
        answer
            .reserve(level, bytes)
            .map_err(|refused| errors::status(refused.into()))?;
        let header = self.0.header(read.revision);
        let mut response = Response::new(convert::range_response(read, Some(header)));
        attach_reservation(&mut response, answer);
        Ok(response)
    }
}

/// Encodes keys as part of a range response.
fn encode_kvs(kvs: Vec<KeyValue>) -> Bytes {
    let part = pb::RangeResponse {
        kvs: kvs.into_iter().map(convert::key_value).collect(),
        ..pb::RangeResponse::default()
    };
    part.encode_to_vec().into()
}

fn consistency(request: &pb::RangeRequest) -> Consistency {
    if request.serializable {
        Consistency::Serializable
    } else {
        Consistency::Linearizable
    }
}

/// Returns true if a transaction has only serializable range reads. A transaction with only compares is linearizable.
fn only_reads_here(request: &pb::TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    ops.peek().is_some() && ops.all(|op| matches!(&op.request, Some(WireOp::RequestRange(range)) if range.serializable))
}

/// Range read in pieces of bounded size, all at one revision.
struct RangePieces {
    etcd: Arc<Etcd>,
    flow: Flow,
    /// Reservation for the current piece.
    room: ResponseReservation,
    cursor: PageCursor,
    /// Number of keys in the pieces so far.
    sent_keys: u64,
}

impl RangePieces {
    fn new(etcd: Arc<Etcd>, flow: Flow, request: RangeRequest, consistency: Consistency) -> Self {
        let request = RangeRequest {
            bytes_max: limits::RANGE_PIECE_BYTES,
            count_total: false,
            ..request
        };
        Self {
            room: etcd.flow_control().reserve_response(flow),
            etcd,
            flow,
            cursor: PageCursor::new(request, consistency),
            sent_keys: 0,
        }
    }

    /// Returns the next piece, and whether more follow.
    async fn next(&mut self) -> Result<(pb::RangeStreamResponse, bool), Status> {
        let mut response = self.read_piece().await?;
        let (limit, is_count) = (self.cursor.request.limit, self.cursor.request.count_only);
        let is_last = !response.more || is_count || (limit > 0 && response.kvs.len() >= limit);
        self.cursor.advance(&response);
        self.sent_keys += response.kvs.len() as u64;
        let mut header = None;
        if is_last {
            header = Some(self.etcd.header(self.cursor.revision));
            if !is_count {
                let unread = if response.more { self.count_rest().await? } else { 0 };
                response.count = Some(self.sent_keys + unread);
            }
        } else {
            response.more = false;
            response.count = Some(0);
        }
        let range_response = Some(convert::range_response(response, header));
        Ok((pb::RangeStreamResponse { range_response }, !is_last))
    }

    /// Counts the keys that no piece has.
    async fn count_rest(&self) -> Result<u64, Status> {
        let RangeRequest { range, revision, .. } = &self.cursor.request;
        let counted = self.etcd.store.count_in(self.requester(), range.clone(), *revision);
        counted.await.map_err(errors::status)
    }

    /// Reads a piece as bulk work. Its reservation lasts until the client requests the next one.
    async fn read_piece(&mut self) -> Result<RangeResponse, Status> {
        self.etcd
            .store
            .read_barrier(self.cursor.consistency)
            .await
            .map_err(errors::status)?;
        if self.cursor.request.count_only {
            return Ok(RangeResponse {
                count: Some(self.count_rest().await?),
                revision: self.etcd.store.applied_revision(),
                ..RangeResponse::default()
            });
        }
        // The client has read the last piece, or nearly all of it.
        self.room.release();
        let seat = self.room.acquire_slice().await;
        let _seat = seat.map_err(|refused| errors::status(refused.into()))?;
        let read = self
            .etcd
            .store
            .range(self.cursor.request.clone(), Consistency::Serializable)
            .await;
        let read = read.map_err(errors::status)?;
        self.room.set_bytes(read.kvs.iter().map(KeyValue::bytes).sum());
        self.room.complete();
        Ok(read)
    }

    fn requester(&self) -> Requester {
        let (level, flow) = (PriorityLevel::Bulk, self.flow);
        Requester { level, flow }
    }
}
