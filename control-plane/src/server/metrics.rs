//! Assembles the pages of metrics: one for each component of Kubernetes that this server replaces.
//!
//! Metrics of the whole cluster come only from the leader. Three copies would make each sum threefold.

use std::{collections::BTreeMap, sync::Arc};

use axum::Router;
use futures::FutureExt;
use trireme_apiserver::{
    handlers::HeldCertificates,
    transport::{MetricsReaders, MetricsSource, StateMetricsSource, metrics_router, state_metrics_router},
};
use trireme_base::environment::VERSION;
use trireme_kinds::api_service::AVAILABLE;
use trireme_kv::{
    Consistency,
    metrics::{Kind, Page},
};
use trireme_leader::LeaderMetrics;
use trireme_pki::details_of;
use trireme_proto::{
    api::apiregistration::v1::ApiService,
    prometheus::labels,
    release::{KUBERNETES_MINOR, kubernetes_version},
};
use trireme_world::{World, state_metrics::StateMetrics};

use super::{Server, VirtualIpChannels};

impl Server {
    /// Returns the routes of all pages on the API port.
    pub(super) fn metrics_routes(&self, virtual_ip: VirtualIpChannels) -> Router {
        let scheduler = self.loop_metrics("kube-scheduler", LeaderMetrics::collect_scheduler);
        let controllers = self.loop_metrics("kube-controller-manager", LeaderMetrics::collect_controllers);
        let mut router = state_metrics_router("/metrics/kube-state-metrics", self.state_metrics());
        for (path, source) in [
            ("/metrics", self.api_metrics(virtual_ip)),
            ("/metrics/slis", self.health_metrics()),
            ("/metrics/etcd", self.store_metrics()),
            ("/metrics/kube-scheduler", scheduler),
            ("/metrics/kube-controller-manager", controllers),
        ] {
            router = router.merge(metrics_router(path, source, MetricsReaders::Permitted));
        }
        router
    }

    /// Returns the page of the store and its backups, with etcd's names beside its own.
    pub(super) fn store_metrics(&self) -> MetricsSource {
        let (store, backups) = (self.store.clone(), self.backups.records());
        Arc::new(move || {
            let (store, backups) = (store.clone(), backups.clone());
            let page = async move {
                let (mut page, members) = (store.metrics().await.with_etcd_names(), store.members());
                // The page must not need a leader.
                if let Ok(records) = backups.read(&members, Consistency::Serializable).await {
                    records.collect(&mut page);
                }
                page
            };
            page.boxed()
        })
    }

    /// Returns the page of the API server.
    fn api_metrics(&self, virtual_ip: VirtualIpChannels) -> MetricsSource {
        let (requests, audit, registry) = (self.requests.clone(), self.audit.clone(), self.registry.clone());
        let (world, certificates) = (self.world.clone(), self.held_certificates.clone());
        let store = self.store.clone();
        blocking(move |page| {
            requests.collect(&world.authorizer().kinds(), page);
            registry.webhook_client().collect(page);
            world.read(|world| add_objects(world, page));
            add_certificates(&certificates, page);
            super::upgrade::collect(&store, page);
            let holds = f64::from(!virtual_ip.held.borrow().is_empty());
            page.gauge(
                "trireme_server_holds_virtual_ip",
                "1 if this server holds the API's virtual IP.",
                holds,
            );
            let help = "Audit records that were lost because the disk was too slow or full.";
            page.count("trireme_audit_records_dropped_total", help, audit.dropped());
            let now = registry.environment().timestamp().as_millisecond() as f64 / 1_000.0;
            page.gauge("trireme_time_seconds", "Time of this server's clock.", now);
            let version = kubernetes_version(VERSION);
            let build = labels(&[
                ("git_version", version.as_str()),
                ("major", "1"),
                ("minor", KUBERNETES_MINOR),
            ]);
            let build = vec![(format!("{{{build}}}"), 1.0)];
            page.add("kubernetes_build_info", Kind::Gauge, "Version of the server.", build);
            page.add_process();
        })
    }

    /// Returns the page with the checks of `/livez` and `/readyz`.
    fn health_metrics(&self) -> MetricsSource {
        let readiness = self.readiness();
        blocking(move |page| {
            let checks = [
                ("ping", "livez", true),
                ("ping", "readyz", true),
                ("store", "readyz", readiness().is_ok()),
            ];
            let samples = checks
                .map(|(name, probe, is_good)| (format!("{{name=\"{name}\",type=\"{probe}\"}}"), f64::from(is_good)));
            page.add(
                "kubernetes_healthcheck",
                Kind::Gauge,
                "1 if the check passes.",
                samples.into(),
            );
        })
    }

    /// Returns the page of a component that runs only on the leader.
    fn loop_metrics(&self, name: &'static str, collect: fn(&LeaderMetrics, &mut Page)) -> MetricsSource {
        let (store, metrics) = (self.store.clone(), self.leader_metrics.clone());
        blocking(move |page| {
            // A leader that is cut off does not learn of its successor.
            let leads = store.leadership().borrow().is_some() && store.is_current();
            let help = "1 if this server runs the component.";
            page.gauges(
                "leader_election_master_status",
                help,
                "name",
                [(name, f64::from(leads))],
            );
            if leads {
                collect(&metrics, page);
            }
            page.add_process();
        })
    }

    fn state_metrics(&self) -> StateMetricsSource {
        let (leadership, world, readiness) = (self.store.leadership(), self.world.clone(), self.readiness());
        Arc::new(move || {
            let leads = leadership.borrow().is_some();
            (leads && readiness().is_ok()).then(|| world.read(StateMetrics::of))
        })
    }
}

/// Returns a source that fills its page on a thread for blocking work.
fn blocking(fill: impl Fn(&mut Page) + Send + Sync + 'static) -> MetricsSource {
    let fill = Arc::new(fill);
    Arc::new(move || {
        let fill = fill.clone();
        let made = trireme_task::spawn_blocking(move || {
            let mut page = Page::default();
            fill(&mut page);
            page
        });
        // This fails only if the runtime ends.
        async move { made.await.unwrap_or_default() }.boxed()
    })
}

/// Adds the number of objects of each kind, and the state of aggregated API servers.
fn add_objects(world: &World, page: &mut Page) {
    // The tables of deleted definitions stay, empty.
    let tables = world
        .tables()
        .filter(|table| !table.is_empty() || !table.info().is_custom());
    let counts = tables.map(|table| {
        let kind = labels(&[("group", table.info().group), ("resource", table.info().plural)]);
        (format!("{{{kind}}}"), table.len() as f64)
    });
    page.add(
        "apiserver_resource_objects",
        Kind::Gauge,
        "Stored objects.",
        counts.collect(),
    );
    let services = world.list::<ApiService>("").filter_map(|service| {
        let mut conditions = service.status.iter().flat_map(|status| &status.conditions);
        let available = conditions.find(|condition| condition.r#type == AVAILABLE)?;
        Some((
            service.metadata.as_ref()?.name.as_str(),
            f64::from(available.status != "True"),
        ))
    });
    let help = "1 if the server of an APIService does not answer.";
    page.gauges("aggregator_unavailable_apiservice", help, "name", services);
}

/// Adds the earliest expiry for each kind of certificate that this server has or sees.
fn add_certificates(held: &HeldCertificates, page: &mut Page) {
    let (listed, authority) = (held.list(), details_of(held.authorities.issuer().certificate_der()));
    let ends = listed
        .iter()
        .map(|found| (found.kind.as_str(), found.expires_at_seconds));
    let ends = ends.chain(authority.map(|details| ("authority", details.expires_at_seconds)));
    let mut earliest: BTreeMap<&str, i64> = BTreeMap::new();
    for (kind, end) in ends.filter(|(_, end)| *end > 0) {
        let known = earliest.entry(kind).or_insert(end);
        *known = end.min(*known);
    }
    page.gauges(
        "trireme_certificate_expiration_timestamp_seconds",
        "Earliest expiry of a certificate of each kind.",
        "kind",
        earliest.into_iter().map(|(kind, end)| (kind, end as f64)),
    );
}
