//! Metrics that other API servers report to the autoscaler, such as those of KEDA or of the Prometheus adapter.
//!
//! The leader asks for them in each period and keeps the responses in memory.

use std::collections::BTreeMap;

use serde_json::Value;
use trireme_kinds::validation::quantities::amount;
use trireme_proto::api::meta::v1::Quantity;

/// A question to an API server that reports metrics.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetricQuery {
    /// API group: `custom.metrics.k8s.io` or `external.metrics.k8s.io`.
    pub group: &'static str,
    /// Path after the version of the group, not encoded: `namespaces/shop/pods/*/requests`.
    pub path: String,
    /// Parameters, not encoded.
    pub parameters: BTreeMap<&'static str, String>,
}

/// A metric of one object, or one series of a metric from outside the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricValue {
    /// Name of the object; empty for a metric from outside.
    pub object: String,
    /// Amount in thousandths.
    pub milli: i64,
}

/// Latest response to each query, or the reason why there is none.
#[derive(Debug, Clone, Default)]
pub struct ServedMetrics(BTreeMap<MetricQuery, Result<Vec<MetricValue>, String>>);

impl ServedMetrics {
    /// Replaces the response to a query.
    pub fn set(&mut self, query: MetricQuery, response: Result<Vec<MetricValue>, String>) {
        self.0.insert(query, response);
    }

    /// Returns the response to a query. `None` if the leader has not asked.
    pub fn get(&self, query: &MetricQuery) -> Option<&Result<Vec<MetricValue>, String>> {
        self.0.get(query)
    }
}

impl MetricValue {
    /// Reads a `MetricValueList` or an `ExternalMetricValueList`, of any version.
    ///
    /// # Errors
    /// Returns a message for users.
    pub fn read_list(response: &Value) -> Result<Vec<Self>, String> {
        let items = response.get("items").and_then(Value::as_array);
        let items = items.ok_or("the response is no list of metrics")?;
        let values = items.iter().map(|item| {
            let text = match item.get("value") {
                Some(Value::String(text)) => text.clone(),
                Some(Value::Number(number)) => number.to_string(),
                _ => return Err("a metric in the response has no value".to_owned()),
            };
            let object = item.pointer("/describedObject/name").and_then(Value::as_str);
            Ok(Self {
                object: object.unwrap_or_default().to_owned(),
                milli: amount(&Quantity { string: text }).milli_value(),
            })
        });
        values.collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_read_from_lists_of_both_groups() {
        let of_pods = json!({"kind": "MetricValueList", "items": [
            {"describedObject": {"kind": "Pod", "name": "web-1"}, "value": "1500m"},
            {"describedObject": {"kind": "Pod", "name": "web-2"}, "value": "2k"},
        ]});
        let from_outside = json!({"items": [{"metricName": "jobs", "value": 7}]});
        let read = |response: &Value| {
            let values = MetricValue::read_list(response)?.into_iter();
            Ok::<_, String>(values.map(|value| (value.object, value.milli)).collect::<Vec<_>>())
        };
        let expected = vec![("web-1".to_owned(), 1_500), ("web-2".to_owned(), 2_000_000)];
        assert_eq!(read(&of_pods), Ok(expected));
        assert_eq!(read(&from_outside), Ok(vec![(String::new(), 7_000)]));
        for broken in [json!({"kind": "Status"}), json!({"items": [{"metricName": "jobs"}]})] {
            assert!(read(&broken).is_err(), "{broken}");
        }
    }
}
