//! Metrics of API requests, with the names and labels of kube-apiserver.
//!
//! No label contains text from a request (I9). Only permitted requests are counted by resource, so a caller without permissions
//! cannot add a resource's series, and its requests do not count for the latency objectives.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, PoisonError, RwLock},
    time::Duration,
};

use http::{Method, StatusCode};
use tokio_util::task::TaskTracker;
use trireme_auth::{RequestInfo, Subresource, Verb};
use trireme_base::limits::REQUEST_METRICS_MAX;
use trireme_kinds::Catalogue;
use trireme_kv::metrics::{Histogram, Kind, Page};
use trireme_proto::prometheus::labels;

/// Code of a request whose client did not wait for the response.
pub(super) const ABANDONED: u16 = 499;

/// Bucket bounds of durations in microseconds. The stock rules need 1 s, 5 s and 30 s.
const DURATION_BOUNDS_US: &[u64] = &[
    1_000, 5_000, 25_000, 50_000, 100_000, 200_000, 500_000, 1_000_000, 2_000_000, 5_000_000, 10_000_000, 30_000_000,
    60_000_000,
];

/// Bucket bounds of the time that certificates have left, in seconds: an hour, and 1, 7, 30, 90 and 360 days.
const LIFETIME_BOUNDS_SECONDS: &[u64] = &[0, 3_600, 86_400, 604_800, 2_592_000, 7_776_000, 31_104_000];

/// A request that has ended.
pub(super) struct EndedRequest<'a> {
    pub(super) method: &'a Method,
    /// The parsed request, if it is for a resource of this server.
    pub(super) info: Option<&'a RequestInfo>,
    pub(super) is_permitted: bool,
    /// True for a server-side apply.
    pub(super) is_apply: bool,
    pub(super) is_dry_run: bool,
    pub(super) code: u16,
    /// Time until the head of the response; `None` for a response that lasts until one side ends it.
    pub(super) duration: Option<Duration>,
    /// Time until the client's certificate expires, if it has a long-lived one.
    pub(super) certificate_left_seconds: Option<u64>,
}

/// Metrics of the requests of one server.
#[derive(Debug)]
pub struct RequestMetrics {
    series: RwLock<HashMap<Labels, Arc<Series>>>,
    certificates: Histogram,
    /// Requests whose response has not begun.
    pub unanswered: TaskTracker,
}

/// Labels that all metrics of a request have. All but the verb are empty for a request that is not counted by resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Labels {
    group: &'static str,
    version: &'static str,
    resource: &'static str,
    subresource: &'static str,
    scope: &'static str,
    verb: &'static str,
    is_custom: bool,
}

/// Requests with the same labels.
#[derive(Debug)]
struct Series {
    durations: Histogram,
    /// Number of requests by code, and by whether they were dry runs.
    counts: Mutex<BTreeMap<(u16, bool), u64>>,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        Self {
            series: RwLock::default(),
            certificates: Histogram::of_numbers(LIFETIME_BOUNDS_SECONDS),
            unanswered: TaskTracker::new(),
        }
    }
}

impl Default for Series {
    fn default() -> Self {
        Self {
            durations: Histogram::of_durations(DURATION_BOUNDS_US),
            counts: Mutex::default(),
        }
    }
}

impl Series {
    fn add(&self, labels: &Labels, request: &EndedRequest<'_>) {
        let has_resource = !labels.resource.is_empty();
        if let Some(duration) = request.duration.filter(|_| has_resource) {
            self.durations.observe_duration(duration);
        }
        let outcome = (known_code(request.code), request.is_dry_run && has_resource);
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry(outcome).or_default() += 1;
    }
}

impl Labels {
    fn of(request: &EndedRequest<'_>) -> Self {
        let verb = verb_of(request);
        let Some(info) = request.info.filter(|_| request.is_permitted) else {
            return Self::of_verb(verb);
        };
        let (kind, key) = (info.kind(), info.key());
        let scope = if !key.name.is_empty() || info.verb() == Verb::Create {
            "resource"
        } else if key.namespace.is_empty() {
            "cluster"
        } else {
            "namespace"
        };
        Self {
            group: kind.group,
            version: kind.version,
            resource: kind.plural,
            subresource: info.subresource().as_str(),
            scope,
            verb,
            is_custom: kind.is_custom(),
        }
    }

    fn of_verb(verb: &'static str) -> Self {
        Self {
            verb,
            ..Self::default()
        }
    }

    fn text(&self) -> String {
        labels(&[
            ("component", "apiserver"),
            ("group", self.group),
            ("resource", self.resource),
            ("scope", self.scope),
            ("subresource", self.subresource),
            ("verb", self.verb),
            ("version", self.version),
        ])
    }
}

fn verb_of(request: &EndedRequest<'_>) -> &'static str {
    let Some(info) = request.info else {
        let mut known = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter();
        return known.find(|name| *name == request.method.as_str()).unwrap_or("other");
    };
    if info.subresource().is_connection() || info.subresource() == Subresource::Log {
        return "CONNECT";
    }
    match info.verb() {
        Verb::Get => "GET",
        Verb::List => "LIST",
        Verb::Watch => "WATCH",
        Verb::Create => "POST",
        Verb::Update => "PUT",
        Verb::Patch if request.is_apply => "APPLY",
        Verb::Patch => "PATCH",
        Verb::Delete | Verb::DeleteCollection => "DELETE",
    }
}

/// Rounds a code that HTTP does not define down to its class. Webhooks and proxied pods can choose any code.
fn known_code(code: u16) -> u16 {
    let is_defined = StatusCode::from_u16(code).is_ok_and(|status| status.canonical_reason().is_some());
    if is_defined || code == ABANDONED {
        code
    } else {
        code / 100 * 100
    }
}

impl RequestMetrics {
    /// Counts a request. Allocates only for the first one with its labels and code.
    pub(super) fn observe(&self, request: &EndedRequest<'_>) {
        if let Some(seconds) = request.certificate_left_seconds {
            self.certificates.observe(seconds);
        }
        let mut labels = Labels::of(request);
        if let Some(series) = self.series.read().unwrap_or_else(PoisonError::into_inner).get(&labels) {
            series.add(&labels, request);
            return;
        }
        let mut all = self.series.write().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= REQUEST_METRICS_MAX && !all.contains_key(&labels) {
            labels = Labels::of_verb(labels.verb);
        }
        all.entry(labels).or_default().add(&labels, request);
    }

    /// Forgets the series of custom kinds that are no longer served. Returns the others in a fixed order.
    fn current(&self, served: &Catalogue) -> BTreeMap<Labels, Arc<Series>> {
        let all = self.series.read().unwrap_or_else(PoisonError::into_inner).clone();
        let (current, gone): (BTreeMap<_, _>, BTreeMap<_, _>) = all.into_iter().partition(|(labels, _)| {
            !labels.is_custom
                || served
                    .by_resource(labels.group, labels.version, labels.resource)
                    .is_some()
        });
        if !gone.is_empty() {
            let mut all = self.series.write().unwrap_or_else(PoisonError::into_inner);
            all.retain(|labels, _| !gone.contains_key(labels));
        }
        current
    }

    /// Adds the metrics to a page.
    pub fn collect(&self, served: &Catalogue, page: &mut Page) {
        let (mut totals, mut terminations, mut durations) = (Vec::new(), Vec::new(), Vec::new());
        for (labels, series) in self.current(served) {
            let text = labels.text();
            if series.durations.count() > 0 {
                durations.extend(series.durations.samples(&text));
            }
            let counts = series.counts.lock().unwrap_or_else(PoisonError::into_inner).clone();
            for ((code, is_dry_run), count) in counts {
                let dry_run = if is_dry_run { "All" } else { "" };
                let sample = (
                    format!("{{code=\"{code}\",dry_run=\"{dry_run}\",{text}}}"),
                    count as f64,
                );
                // An eviction gets 429 from a disruption budget, not because of load.
                if matches!(code, 429 | 504) && labels.subresource != Subresource::Eviction.as_str() {
                    terminations.push(sample.clone());
                }
                totals.push(sample);
            }
        }
        let help = "Requests that have ended.";
        page.add("apiserver_request_total", Kind::Counter, help, totals);
        let help = "Requests that the server refused because of load, or that timed out.";
        page.add(
            "apiserver_request_terminations_total",
            Kind::Counter,
            help,
            terminations,
        );
        let help = "Time until the head of the response, without watches and streams.";
        page.add(
            "apiserver_request_duration_seconds",
            Kind::Histogram,
            help,
            durations.clone(),
        );
        page.add(
            "apiserver_request_sli_duration_seconds",
            Kind::Histogram,
            help,
            durations,
        );
        page.histogram(
            "apiserver_client_certificate_expiration_seconds",
            "Time that the client's certificate has left, for each request with a long-lived one.",
            &self.certificates,
        );
    }
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::ResourceRef;

    use super::*;

    fn pods(verb: Verb, namespace: &str, name: &str, subresource: &str) -> RequestInfo {
        let resource = ResourceRef {
            version: "v1".to_owned(),
            resource: "pods".to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            subresource: subresource.to_owned(),
            ..ResourceRef::default()
        };
        RequestInfo::of(verb, &resource, &Catalogue::default()).expect("a valid request")
    }

    fn ended<'a>(method: &'a Method, info: Option<&'a RequestInfo>, code: u16) -> EndedRequest<'a> {
        EndedRequest {
            method,
            info,
            is_permitted: true,
            is_apply: false,
            is_dry_run: false,
            code,
            duration: Some(Duration::from_secs(2)),
            certificate_left_seconds: None,
        }
    }

    fn samples(metrics: &RequestMetrics, name: &str) -> Vec<String> {
        let mut page = Page::default();
        metrics.collect(&Catalogue::default(), &mut page);
        let text = page.to_text();
        let lines = text.lines().filter(|line| line.starts_with(name));
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn verbs_and_scopes_are_those_that_the_stock_rules_select() {
        for (info, is_apply, expected) in [
            (pods(Verb::Get, "a", "b", ""), false, ("GET", "resource")),
            (pods(Verb::List, "a", "", ""), false, ("LIST", "namespace")),
            (pods(Verb::Watch, "", "", ""), false, ("WATCH", "cluster")),
            (pods(Verb::Create, "a", "", ""), false, ("POST", "resource")),
            (pods(Verb::Update, "a", "b", "status"), false, ("PUT", "resource")),
            (pods(Verb::Patch, "a", "b", ""), false, ("PATCH", "resource")),
            (pods(Verb::Patch, "a", "b", ""), true, ("APPLY", "resource")),
            (
                pods(Verb::DeleteCollection, "a", "", ""),
                false,
                ("DELETE", "namespace"),
            ),
            (pods(Verb::Create, "a", "b", "exec"), false, ("CONNECT", "resource")),
        ] {
            let method = Method::POST;
            let labels = Labels::of(&EndedRequest {
                is_apply,
                ..ended(&method, Some(&info), 200)
            });
            assert_eq!((labels.verb, labels.scope), expected);
        }
    }

    #[test]
    fn requests_are_counted_by_code_and_timed() {
        let (metrics, method) = (RequestMetrics::default(), Method::GET);
        let (list, eviction) = (pods(Verb::List, "", "", ""), pods(Verb::Create, "a", "b", "eviction"));
        for (info, code) in [(&list, 200), (&list, 200), (&list, 429), (&eviction, 429)] {
            metrics.observe(&ended(&method, Some(info), code));
        }
        let of_list =
            r#"component="apiserver",group="",resource="pods",scope="cluster",subresource="",verb="LIST",version="v1""#;
        let all = samples(&metrics, "apiserver_request_");
        for line in [
            format!("apiserver_request_total{{code=\"200\",dry_run=\"\",{of_list}}} 2"),
            format!("apiserver_request_sli_duration_seconds_bucket{{{of_list},le=\"1\"}} 0"),
            format!("apiserver_request_sli_duration_seconds_bucket{{{of_list},le=\"5\"}} 3"),
            format!("apiserver_request_sli_duration_seconds_bucket{{{of_list},le=\"30\"}} 3"),
        ] {
            assert!(all.contains(&line), "{line}\n{all:#?}");
        }
        assert_eq!(samples(&metrics, "apiserver_request_terminations_total").len(), 1);
    }

    /// Kubernetes made labels of unchecked paths: kubernetes/kubernetes#141007.
    #[test]
    fn methods_codes_and_refused_requests_add_no_labels() {
        let (metrics, get) = (RequestMetrics::default(), Method::GET);
        for number in 0..100 {
            let method: Method = format!("M{number}").parse().expect("a method");
            metrics.observe(&ended(&method, None, 600 + number));
        }
        for subresource in ["", "status"] {
            let info = pods(Verb::Get, "a", "b", subresource);
            metrics.observe(&EndedRequest {
                is_permitted: false,
                ..ended(&get, Some(&info), 403)
            });
        }
        let all = samples(&metrics, "apiserver_request_");
        assert_eq!(all.len(), 2, "{all:#?}");
        assert!(all.iter().all(|line| line.contains(",resource=\"\"")), "{all:#?}");
    }

    /// In Kubernetes, deleted definitions keep their series: kubernetes/kubernetes#76302.
    #[test]
    fn a_full_table_counts_by_verb_until_deleted_kinds_are_forgotten() {
        let (metrics, method) = (RequestMetrics::default(), Method::GET);
        for number in 0..REQUEST_METRICS_MAX {
            let labels = Labels {
                group: number.to_string().leak(),
                is_custom: true,
                ..Labels::default()
            };
            metrics.series.write().expect("no panic").insert(labels, Arc::default());
        }
        let list = pods(Verb::List, "", "", "");
        for resource in [",resource=\"\"", ",resource=\"pods\""] {
            metrics.observe(&ended(&method, Some(&list), 200));
            let all = samples(&metrics, "apiserver_request_total");
            assert!(all.last().is_some_and(|line| line.contains(resource)), "{all:#?}");
        }
    }
}
