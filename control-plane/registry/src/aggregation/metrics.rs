//! Reads metrics that aggregated API servers report, for autoscalers.

use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use trireme_base::limits::AUTOSCALER_METRIC_TIMEOUT;
use trireme_kinds::AggregatedApi;
use trireme_proto::api::authentication::v1::UserInfo;
use trireme_world::{MetricQuery, MetricValue};

use super::AggregatedServers;

/// Characters that are encoded in a parameter.
const IN_PARAMETER: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Characters that are encoded in a path.
const IN_PATH: &AsciiSet = &IN_PARAMETER.remove(b'/');

impl AggregatedServers {
    /// Returns the response of a server to the question for a metric.
    ///
    /// # Errors
    /// The reason why there is none, for users.
    pub async fn metric(
        &self,
        api: &AggregatedApi,
        user: &UserInfo,
        query: &MetricQuery,
    ) -> Result<Vec<MetricValue>, String> {
        if !api.is_available {
            return Err(format!("the API server for {} is not available", api.api_version()));
        }
        let (status, body) = self
            .ask_within(AUTOSCALER_METRIC_TIMEOUT, api, user, Method::GET, &target(api, query))
            .await?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status == StatusCode::OK {
            return MetricValue::read_list(&body);
        }
        let message = body.get("message").and_then(Value::as_str).map(str::to_owned);
        Err(message.unwrap_or_else(|| format!("the server responded with the status code {}", status.as_u16())))
    }
}

/// Returns path and parameters of a query.
fn target(api: &AggregatedApi, query: &MetricQuery) -> String {
    let path = utf8_percent_encode(&query.path, IN_PATH);
    let mut target = format!("/apis/{}/{path}", api.api_version());
    for (index, (name, value)) in query.parameters.iter().enumerate() {
        let separator = if index == 0 { '?' } else { '&' };
        target.push(separator);
        target.push_str(name);
        target.push('=');
        target.extend(utf8_percent_encode(value, IN_PARAMETER));
    }
    target
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::apiregistration::v1::{ApiServiceSpec, ServiceReference};

    use super::*;

    #[test]
    fn queries_become_urls() {
        let api = AggregatedApi {
            spec: ApiServiceSpec {
                group: "custom.metrics.k8s.io".to_owned(),
                version: "v1beta2".to_owned(),
                ..ApiServiceSpec::default()
            },
            service: ServiceReference::default(),
            is_available: true,
        };
        let query = MetricQuery {
            group: "custom.metrics.k8s.io",
            path: "namespaces/shop/pods/*/a b".to_owned(),
            parameters: [
                ("labelSelector", "app=web,tier in (a,b)".to_owned()),
                ("metricLabelSelector", "x".to_owned()),
            ]
            .into(),
        };
        assert_eq!(
            target(&api, &query),
            "/apis/custom.metrics.k8s.io/v1beta2/namespaces/shop/pods/%2A/a%20b\
             ?labelSelector=app%3Dweb%2Ctier%20in%20%28a%2Cb%29&metricLabelSelector=x"
        );
    }
}
