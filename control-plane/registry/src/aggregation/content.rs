//! Deletes the objects that an aggregated API server keeps for a namespace.

use http::{Method, StatusCode};
use serde_json::Value;
use trireme_base::limits::AGGREGATED_DELETIONS_PER_ROUND;
use trireme_kinds::AggregatedApi;
use trireme_openapi::discovery::{ApiResource, read_resources};
use trireme_proto::api::authentication::v1::UserInfo;

use super::AggregatedServers;

impl AggregatedServers {
    /// Deletes objects of a namespace. Succeeds when the server has none left.
    ///
    /// # Errors
    /// A message for users that names the remaining objects, or the reason that they cannot be listed.
    pub async fn empty(&self, api: &AggregatedApi, user: &UserInfo, namespace: &str) -> Result<(), String> {
        if !api.is_available {
            return if self.keeps_nothing(api) {
                Ok(())
            } else {
                Err("the server is not available; repair it, or delete its APIService".to_owned())
            };
        }
        let resources = read_resources(&self.own_document(api).await?)?;
        let mut left = Vec::new();
        for resource in &resources {
            if is_content(resource) && !self.empty_resource(api, user, namespace, resource).await? {
                left.push(resource.name.as_str());
            }
        }
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("some resources are remaining: {}", left.join(", ")))
        }
    }

    /// Returns true if the latest list of a server is known, and has nothing to delete.
    fn keeps_nothing(&self, api: &AggregatedApi) -> bool {
        self.versions().iter().any(|known| {
            (&known.group, &known.version) == (&api.spec.group, &api.spec.version)
                && !known.resources.is_empty()
                && !known.resources.iter().any(is_content)
        })
    }

    /// Deletes objects of one resource. Returns true if there were none.
    async fn empty_resource(
        &self,
        api: &AggregatedApi,
        user: &UserInfo,
        namespace: &str,
        resource: &ApiResource,
    ) -> Result<bool, String> {
        let path = format!("/apis/{}/namespaces/{namespace}/{}", api.api_version(), resource.name);
        let page = format!("{path}?limit={AGGREGATED_DELETIONS_PER_ROUND}");
        let list = self.unless_absent(api, user, Method::GET, &page).await?;
        let items = list["items"].as_array().map(Vec::as_slice).unwrap_or_default();
        // A server can list the verb and still refuse it.
        let is_offered = !items.is_empty() && has_verb(resource, "deletecollection");
        if is_offered && !self.unless_absent(api, user, Method::DELETE, &path).await?.is_null() {
            return Ok(false);
        }
        for item in items.iter().take(AGGREGATED_DELETIONS_PER_ROUND) {
            if let Some(name) = item["metadata"]["name"].as_str() {
                let object = format!("{path}/{name}");
                self.unless_absent(api, user, Method::DELETE, &object).await?;
            }
        }
        Ok(items.is_empty())
    }

    /// Returns the body of a response; null if the server does not have the path or the method.
    async fn unless_absent(
        &self,
        api: &AggregatedApi,
        user: &UserInfo,
        method: Method,
        target: &str,
    ) -> Result<Value, String> {
        let (status, body) = self.ask(api, user, method.clone(), target).await?;
        if status == StatusCode::NOT_FOUND || status == StatusCode::METHOD_NOT_ALLOWED {
            return Ok(Value::Null);
        }
        if !status.is_success() {
            return Err(format!("{method} {target}: status code {}", status.as_u16()));
        }
        serde_json::from_slice(&body).map_err(|error| format!("{method} {target}: {error}"))
    }
}

/// Returns true if the objects of a resource belong to a namespace, and can be found and deleted.
fn is_content(resource: &ApiResource) -> bool {
    resource.namespaced && !resource.name.contains('/') && has_verb(resource, "list") && has_verb(resource, "delete")
}

fn has_verb(resource: &ApiResource, verb: &str) -> bool {
    let mut verbs = resource.verbs.iter().flat_map(|verbs| &verbs.items);
    verbs.any(|known| known == verb)
}
