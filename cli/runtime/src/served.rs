//! All kinds that the API server serves. Some of them, such as reviews and metrics, are not in the gRPC API.

use anyhow::Result;
use serde_json::Value;
use trireme_proto::v1::ApiResource;

use crate::http::read_json;
use crate::session::Session;

/// Asks for all kinds in one document (KEP-3352).
const ACCEPT: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// Reads all kinds, for each group the preferred version first.
pub async fn served(session: &Session) -> Result<Vec<ApiResource>> {
    let mut all = Vec::new();
    for path in ["/api", "/apis"] {
        all.extend(resources(&read_json(session, path, ACCEPT).await?));
    }
    Ok(all)
}

/// Returns the kinds in a list of groups.
fn resources(groups: &Value) -> Vec<ApiResource> {
    let list = |value: &Value, field: &str| value[field].as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let texts = |value: &Value, field: &str| list(value, field).iter().map(text).collect();
    let mut all = Vec::new();
    for group in list(groups, "items") {
        for version in list(&group, "versions") {
            all.extend(list(&version, "resources").iter().map(|resource| ApiResource {
                group: text(&group["metadata"]["name"]),
                version: text(&version["version"]),
                kind: text(&resource["responseKind"]["kind"]),
                plural: text(&resource["resource"]),
                singular: text(&resource["singularResource"]),
                short_names: texts(resource, "shortNames"),
                namespaced: resource["scope"] == "Namespaced",
                verbs: texts(resource, "verbs"),
                categories: texts(resource, "categories"),
                ..ApiResource::default()
            }));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn kinds_are_read_from_the_document() {
        let pods = json!({
            "resource": "pods", "responseKind": {"group": "", "version": "v1", "kind": "PodMetrics"},
            "scope": "Namespaced", "singularResource": "pod", "verbs": ["get", "list"],
        });
        let versions = json!([{"version": "v1beta1", "resources": [pods]}]);
        let groups = json!({"items": [{"metadata": {"name": "metrics.k8s.io"}, "versions": versions}]});
        let expected = ApiResource {
            group: "metrics.k8s.io".to_owned(),
            version: "v1beta1".to_owned(),
            kind: "PodMetrics".to_owned(),
            plural: "pods".to_owned(),
            singular: "pod".to_owned(),
            namespaced: true,
            verbs: vec!["get".to_owned(), "list".to_owned()],
            ..ApiResource::default()
        };
        assert_eq!(resources(&groups), [expected]);
        assert!(resources(&json!({})).is_empty());
    }
}
