//! Keeps the lists of what aggregated API servers serve, for the discovery documents. No request waits for them.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::join_all;
use http::{Method, StatusCode};
use hyper::body::Bytes;
use tokio::{sync::watch, time::Instant};
use trireme_base::limits::AGGREGATED_RESOURCES_PERIOD;
use trireme_kinds::{AggregatedApi, Catalogue, webhook::DEFAULT_PORT};
use trireme_openapi::discovery::{ApiResource, ExternalVersion, read_resources};
use trireme_pki::GROUP_ADMINS;
use trireme_proto::api::authentication::v1::UserInfo;

use super::{AggregatedServers, host_of};

/// Last discovery response of one aggregated server.
#[derive(Clone)]
struct Listed {
    api: Arc<AggregatedApi>,
    asked_at: Instant,
    version: ExternalVersion,
}

impl AggregatedServers {
    /// Returns the versions that aggregated servers serve, as they listed them last. The same pointer means the same lists.
    pub fn versions(&self) -> Arc<Vec<ExternalVersion>> {
        self.versions.load_full()
    }

    /// Asks for these lists regularly, and whenever an APIService changes. Returns when the server stops.
    pub async fn follow(&self, mut kinds: watch::Receiver<Arc<Catalogue>>) {
        let mut known: BTreeMap<String, Listed> = BTreeMap::new();
        loop {
            let present = kinds.borrow_and_update().clone();
            let apis = present.aggregated();
            let asked = apis.iter().map(|api| self.list(api, known.get(&api.api_version())));
            let listed = join_all(asked).await;
            let versions: Vec<_> = listed.iter().map(|listed| listed.version.clone()).collect();
            if **self.versions.load() != versions {
                self.versions.store(Arc::new(versions));
            }
            known = listed
                .into_iter()
                .map(|listed| (listed.api.api_version(), listed))
                .collect();
            tokio::select! {
                changed = kinds.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(AGGREGATED_RESOURCES_PERIOD), if !known.is_empty() => {}
            }
        }
    }

    /// Returns the latest list of a server. If it does not answer, the earlier one stays.
    async fn list(&self, api: &Arc<AggregatedApi>, earlier: Option<&Listed>) -> Listed {
        let asked_at = Instant::now();
        if let Some(earlier) = earlier
            && Arc::ptr_eq(&earlier.api, api)
            && asked_at - earlier.asked_at < AGGREGATED_RESOURCES_PERIOD
        {
            return earlier.clone();
        }
        let answer = if api.is_available {
            self.resources(api).await
        } else {
            Err("it is not available".to_owned())
        };
        if let Err(why) = &answer {
            tracing::debug!(
                api = api.api_version(),
                why,
                "an API server does not tell what it serves"
            );
        }
        let is_current = answer.is_ok();
        let resources = answer.unwrap_or_else(|_| {
            let earlier = earlier.map(|earlier| earlier.version.resources.clone());
            earlier.unwrap_or_default()
        });
        Listed {
            api: api.clone(),
            asked_at,
            version: ExternalVersion {
                group: api.spec.group.clone(),
                version: api.spec.version.clone(),
                resources,
                is_current,
            },
        }
    }

    async fn resources(&self, api: &AggregatedApi) -> Result<Vec<ApiResource>, String> {
        read_resources(&self.own_document(api).await?)
    }

    /// Reads the document that every API server has: the list of its resources.
    ///
    /// # Errors
    /// The reason why there is none, for users.
    pub async fn own_document(&self, api: &AggregatedApi) -> Result<Bytes, String> {
        let user = UserInfo {
            username: "system:kube-aggregator".to_owned(),
            groups: vec![GROUP_ADMINS.to_owned()],
            ..UserInfo::default()
        };
        let path = format!("/apis/{}", api.api_version());
        let url = format!(
            "https://{}:{}{path}",
            host_of(api),
            api.service.port.unwrap_or(DEFAULT_PORT)
        );
        let why = match self.ask(api, &user, Method::GET, &path).await {
            Ok((StatusCode::OK, body)) => return Ok(body),
            Ok((status, _)) => format!("bad status from {url}: {}", status.as_u16()),
            Err(why) => why,
        };
        Err(format!("failing or missing response from {url}: {why}"))
    }
}
