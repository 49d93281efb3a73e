//! Reads what the world does not have: the status of the servers, and the use of the nodes. All streams share each answer.

use std::sync::{Arc, PoisonError};

use serde_json::{Value, json};
use tokio::time::{Instant, timeout};
use trireme_base::limits::{PAGE_STATUS_PERIOD, PAGE_USAGE_PERIOD, PAGE_WAIT_MAX};
use trireme_kinds::{kind::Kind, object::ObjectKey};
use trireme_proto::{
    api::metrics::v1beta1::NodeMetrics,
    v1::{Alarm, Member, StatusResponse},
};

use super::{PageService, nodes};

impl PageService {
    /// Returns the part `Cluster`.
    pub(super) async fn servers(&self) -> Value {
        let mut last = self.status.lock().await;
        if let Some((_, status)) = last.as_ref().filter(|(at, _)| at.elapsed() < PAGE_STATUS_PERIOD) {
            return status.clone();
        }
        let status = described(&self.cluster.members_status().await);
        *last = Some((Instant::now(), status.clone()));
        status
    }

    /// Reads the use of the nodes, unless that was done a moment ago. Without a leader it is unknown.
    pub(super) async fn refresh_usage(&self) {
        {
            let mut read_at = self.usage_read_at.lock().unwrap_or_else(PoisonError::into_inner);
            if read_at.is_some_and(|at| at.elapsed() < PAGE_USAGE_PERIOD) {
                return;
            }
            *read_at = Some(Instant::now());
        }
        let all = ObjectKey::default();
        let read = timeout(PAGE_WAIT_MAX, self.metrics.metrics(&NodeMetrics::INFO, &all)).await;
        let metrics = read.ok().and_then(Result::ok).unwrap_or_default();
        self.usage.send_replace(Arc::new(nodes::usage(&metrics)));
    }
}

pub(super) fn described(status: &StatusResponse) -> Value {
    let furthest = status.members.iter().map(|member| member.applied_index).max();
    let server = |member: &Member| {
        let answers = member.role != "Unknown";
        let lag = furthest.filter(|_| answers).map(|index| index - member.applied_index);
        json!({
            "name": member.name,
            "address": member.api_address,
            "role": member.role,
            "health": member.health,
            "message": member.health_message,
            "lag": lag,
            "version": member.version,
        })
    };
    let alarm = |alarm: &Alarm| json!({"kind": alarm.kind, "server": alarm.member, "cause": alarm.cause, "remedy": alarm.remedy});
    let backup = status.backups.as_ref().map(|backups| {
        json!({
            "lastAt": backups.last_backup_at_seconds,
            "verifiedAt": backups.last_verified_at_seconds,
            "periodSeconds": backups.period_seconds,
        })
    });
    let alarms: Value = status.alarms.iter().map(alarm).collect();
    let servers: Value = status.members.iter().map(server).collect();
    json!({"alarms": alarms, "servers": servers, "backup": backup})
}
