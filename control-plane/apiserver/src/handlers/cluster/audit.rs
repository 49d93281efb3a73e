//! Reads the audit records of all servers.

use futures::future::join_all;
use tokio::time::timeout;
use trireme_auth::audit::AuditLog;
use trireme_base::{
    limits::{AUDIT_MESSAGE_BYTES, AUDIT_READ_MAX_RECORDS, AUDIT_READ_TIMEOUT},
    status::ApiError,
};
use trireme_policy::audit::AuditFilter;
use trireme_proto::v1::{AuditRecord, ReadAuditRequest, ReadAuditResponse};

use super::ClusterService;

/// Returns the newest audit records of this server.
///
/// # Errors
/// `InternalError` if the files cannot be read.
pub(crate) async fn read_local(
    log: &AuditLog,
    server: &str,
    request: &ReadAuditRequest,
) -> Result<ReadAuditResponse, ApiError> {
    let filter = AuditFilter {
        user: request.user.clone(),
        verbs: request.verbs.clone(),
        resource: request.resource.clone(),
        namespace: request.namespace.clone(),
        name: request.name.clone(),
        is_refused: request.refused,
        since_us: request.since_us,
    };
    let found = log.read(filter, limit(request)).await;
    let found = found.map_err(|error| ApiError::internal("the audit files cannot be read").context(error))?;
    let records = found.records.into_iter().map(|(time_us, event)| AuditRecord {
        time_us,
        server: server.to_owned(),
        event: event.into(),
    });
    Ok(ReadAuditResponse {
        records: records.collect(),
        truncated: found.is_truncated,
        missing_servers: Vec::new(),
    })
}

/// Splits a response into messages of limited size.
pub(crate) fn messages(response: ReadAuditResponse) -> Vec<ReadAuditResponse> {
    let mut next = ReadAuditResponse {
        records: Vec::new(),
        ..response
    };
    let (mut messages, mut bytes) = (Vec::new(), 0);
    for record in response.records {
        if bytes >= AUDIT_MESSAGE_BYTES {
            messages.push(std::mem::take(&mut next));
            bytes = 0;
        }
        bytes += record.event.len();
        next.records.push(record);
    }
    messages.push(next);
    messages
}

fn limit(request: &ReadAuditRequest) -> usize {
    match usize::try_from(request.limit) {
        Ok(limit) if limit > 0 => limit.min(AUDIT_READ_MAX_RECORDS),
        _ => AUDIT_READ_MAX_RECORDS,
    }
}

/// Merges the newest records of several servers, at most `limit`.
fn merged(parts: Vec<ReadAuditResponse>, limit: usize) -> ReadAuditResponse {
    let mut all = ReadAuditResponse::default();
    // Before this time, records of some server are missing.
    let mut complete_since = i64::MIN;
    for part in parts {
        if part.truncated {
            let oldest = part.records.first().map_or(i64::MAX, |record| record.time_us);
            complete_since = complete_since.max(oldest);
        }
        all.truncated |= part.truncated;
        all.records.extend(part.records);
    }
    all.records.retain(|record| record.time_us >= complete_since);
    all.records.sort_by_key(|record| record.time_us);
    let surplus = all.records.len().saturating_sub(limit);
    all.truncated |= surplus > 0;
    all.records.drain(..surplus);
    all
}

impl ClusterService {
    /// Returns the newest audit records of all servers.
    pub(crate) async fn audit_records(&self, request: &ReadAuditRequest) -> ReadAuditResponse {
        let own = self.control.status().id;
        let members = self.control.members();
        let asked = members.iter().map(|member| async move {
            let read = async {
                if member.id == own {
                    read_local(&self.audit, &member.name, request).await
                } else {
                    self.peers.audit_of(member, request).await
                }
            };
            let read = timeout(AUDIT_READ_TIMEOUT, read).await;
            read.unwrap_or_else(|_| Err(ApiError::unavailable("the server does not answer")))
        });
        let (mut parts, mut missing) = (Vec::new(), Vec::new());
        for (member, read) in members.iter().zip(join_all(asked).await) {
            match read {
                Ok(part) => parts.push(part),
                Err(error) => {
                    tracing::warn!(server = member.name, %error, "cannot read the audit records of a server");
                    missing.push(member.name.clone());
                }
            }
        }
        ReadAuditResponse {
            missing_servers: missing,
            ..merged(parts, limit(request))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(times: &[i64], truncated: bool) -> ReadAuditResponse {
        let record = |time_us: &i64| AuditRecord {
            time_us: *time_us,
            event: vec![b'x'; AUDIT_MESSAGE_BYTES / 2].into(),
            ..AuditRecord::default()
        };
        ReadAuditResponse {
            records: times.iter().map(record).collect(),
            truncated,
            missing_servers: Vec::new(),
        }
    }

    #[test]
    fn merged_records_have_no_gaps() {
        for (parts, limit, expected, truncated) in [
            (
                vec![part(&[1, 4], false), part(&[2, 3], false)],
                9,
                vec![1, 2, 3, 4],
                false,
            ),
            (vec![part(&[1, 4], false), part(&[2, 3], false)], 3, vec![2, 3, 4], true),
            // The first server has older ones than 4.
            (
                vec![part(&[4, 5], true), part(&[1, 2, 6], false)],
                9,
                vec![4, 5, 6],
                true,
            ),
            (vec![part(&[], true), part(&[1], false)], 9, vec![], true),
        ] {
            let all = merged(parts, limit);
            let times: Vec<i64> = all.records.iter().map(|record| record.time_us).collect();
            assert_eq!((times, all.truncated), (expected, truncated));
        }
    }

    #[test]
    fn messages_have_a_limited_size() {
        let all = messages(part(&[1, 2, 3, 4, 5], true));
        let lengths: Vec<usize> = all.iter().map(|message| message.records.len()).collect();
        assert_eq!(lengths, [2, 2, 1]);
        assert!(all[0].truncated);
        assert_eq!(messages(part(&[], false)).len(), 1);
    }
}
