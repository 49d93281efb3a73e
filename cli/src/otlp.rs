//! Sends a server's spans to an OpenTelemetry collector, as OTLP over HTTP in JSON.
//!
//! Spans that the collector does not accept in time are lost. The server never waits for it.

use anyhow::{Context, Result, ensure};
use http::{Request, Uri, header};
use serde_json::{Value, json};
use trireme_base::environment::VERSION;
use trireme_base::trace::{FinishedSpan, SpanQueue};
use trireme_cli_runtime::http::{Connector, body};
use trireme_cli_runtime::limits;

/// Path of traces below a collector's URL.
const TRACES_PATH: &str = "/v1/traces";

/// OTLP's numbers for the kind of a span, and for a failure.
const KIND_INTERNAL: u8 = 1;
const KIND_SERVER: u8 = 2;
const STATUS_ERROR: u8 = 2;

/// Statuses of gRPC that OpenTelemetry counts as failures of the server.
const GRPC_FAILURES: [&str; 6] = ["2", "4", "12", "13", "14", "15"];

/// Address of a collector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Collector {
    /// Host and port.
    address: String,
    path: String,
    is_encrypted: bool,
}

impl Collector {
    /// Parses a URL such as `http://collector:4318`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let invalid = || "expected a URL such as http://collector:4318, without a user or a query".to_owned();
        let uri: Uri = text.parse().map_err(|_| invalid())?;
        let is_encrypted = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(invalid()),
        };
        let host = uri.host().filter(|_| !text.contains(['@', '?'])).ok_or_else(invalid)?;
        let port = uri.port_u16().unwrap_or(if is_encrypted { 443 } else { 80 });
        let base = uri.path().trim_end_matches('/').trim_end_matches(TRACES_PATH);
        Ok(Self {
            address: format!("{host}:{port}"),
            path: format!("{base}{TRACES_PATH}"),
            is_encrypted,
        })
    }

    async fn send(&self, connector: &Connector, document: &Value) -> Result<()> {
        let mut sender = connector.connect(&self.address, self.is_encrypted).await?;
        let request = Request::post(&self.path)
            .header(header::HOST, &self.address)
            .header(header::CONTENT_TYPE, "application/json")
            .body(body(document.to_string()))?;
        let status = sender.send_request(request).await?.status();
        ensure!(status.is_success(), "the collector responded {status}");
        Ok(())
    }
}

/// Starts to sample spans of the server `name`, and to send them.
pub(crate) fn start(collector: Collector, per_million: u32, name: String) -> Result<()> {
    let connector = Connector::to_others()?;
    let mut queue = SpanQueue::install(per_million).context("this process exports spans already")?;
    trireme_task::spawn(async move {
        let mut is_losing = false;
        loop {
            let spans = queue.next_batch(limits::OTLP_BATCH_SPANS).await;
            let document = document(&name, &spans);
            let sent = tokio::time::timeout(limits::OTLP_TIMEOUT, collector.send(&connector, &document)).await;
            let problem = match (sent, queue.take_dropped()) {
                (Ok(Ok(())), 0) => None,
                (Ok(Ok(())), dropped) => Some(format!("{dropped} spans found the queue full; lower the sampling rate")),
                (Ok(Err(error)), _) => Some(format!("{error:#}")),
                (Err(_), _) => Some("the collector did not respond in time".to_owned()),
            };
            match &problem {
                Some(error) if !is_losing => tracing::warn!(collector = collector.address, error, "spans are lost"),
                None if is_losing => tracing::info!(collector = collector.address, "spans are exported again"),
                Some(_) | None => {}
            }
            is_losing = problem.is_some();
            if is_losing || spans.len() < limits::OTLP_BATCH_SPANS {
                tokio::time::sleep(limits::OTLP_PERIOD).await;
            }
        }
    });
    Ok(())
}

/// Returns an `ExportTraceServiceRequest`.
fn document(server: &str, spans: &[FinishedSpan]) -> Value {
    let resource = [
        ("service.name", "trireme"),
        ("service.instance.id", server),
        ("service.version", VERSION),
    ];
    let resource: Vec<Value> = resource.iter().map(|(key, text)| attribute(key, text)).collect();
    let spans: Vec<Value> = spans.iter().map(span).collect();
    json!({"resourceSpans": [{
        "resource": {"attributes": resource},
        "scopeSpans": [{"scope": {"name": "trireme"}, "spans": spans}],
    }]})
}

fn span(span: &FinishedSpan) -> Value {
    let field = |name: &str| {
        let found = span.fields.iter().find(|(other, _)| *other == name);
        found.map(|(_, value)| value.as_str())
    };
    // Names must not contain objects or paths, because collectors group spans by them.
    let name = match (field("verb"), field("resource"), field("controller")) {
        (Some(verb), Some(resource), _) => format!("{verb} {resource}"),
        (_, _, Some(controller)) => format!("{} {controller}", span.name),
        _ => span.name.to_owned(),
    };
    let attributes = span.fields.iter().map(|(name, text)| match *name {
        "method" => attribute("http.request.method", text),
        "path" => attribute("url.path", text),
        "user" => attribute("user.name", text),
        "code" => json!({"key": "http.response.status_code", "value": {"intValue": text}}),
        "grpc_status" => json!({"key": "rpc.grpc.status_code", "value": {"intValue": text}}),
        name => attribute(&format!("trireme.{name}"), text),
    });
    let attributes: Vec<Value> = attributes.collect();
    let kind = if span.name == "request" {
        KIND_SERVER
    } else {
        KIND_INTERNAL
    };
    let mut value = json!({
        "traceId": hexadecimal(&span.trace_id),
        "spanId": hexadecimal(&span.span_id),
        "name": name,
        "kind": kind,
        "startTimeUnixNano": span.start.as_nanosecond().to_string(),
        "endTimeUnixNano": span.end.as_nanosecond().to_string(),
        "attributes": attributes,
    });
    if let Some(parent) = &span.parent_id {
        value["parentSpanId"] = hexadecimal(parent).into();
    }
    let has_failed = field("grpc_status").is_some_and(|status| GRPC_FAILURES.contains(&status));
    if has_failed || field("code").is_some_and(|code| code.starts_with('5')) {
        value["status"] = json!({"code": STATUS_ERROR});
    }
    value
}

fn attribute(key: &str, text: &str) -> Value {
    json!({"key": key, "value": {"stringValue": text}})
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn urls_name_a_collector() {
        let parsed = |text| Collector::parse(text).map(|found| format!("{}{}", found.address, found.path));
        assert_eq!(parsed("http://otel:4318").as_deref(), Ok("otel:4318/v1/traces"));
        assert_eq!(parsed("https://otel/otlp/").as_deref(), Ok("otel:443/otlp/v1/traces"));
        assert_eq!(parsed("http://[::1]:1/v1/traces").as_deref(), Ok("[::1]:1/v1/traces"));
        for text in ["otel:4318", "grpc://otel", "http://ann:secret@otel", ""] {
            assert!(parsed(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_grpc_call_fails_by_its_status() {
        for (status, is_error) in [("14", true), ("5", false)] {
            let value = span(&FinishedSpan {
                trace_id: [1; 16],
                span_id: [2; 8],
                parent_id: None,
                name: "request",
                start: Timestamp::UNIX_EPOCH,
                end: Timestamp::UNIX_EPOCH,
                fields: vec![("code", "200".to_owned()), ("grpc_status", status.to_owned())],
            });
            assert_eq!(value.get("status").is_some(), is_error, "{value}");
        }
    }

    #[test]
    fn a_failed_request_is_a_server_span_with_an_error() {
        let fields = [("verb", "create"), ("resource", "pods"), ("code", "503")];
        let value = span(&FinishedSpan {
            trace_id: [1; 16],
            span_id: [2; 8],
            parent_id: Some([171; 8]),
            name: "request",
            start: Timestamp::UNIX_EPOCH,
            end: Timestamp::from_second(2).expect("a time"),
            fields: fields.map(|(name, text)| (name, text.to_owned())).to_vec(),
        });
        let expected = json!({
            "traceId": "01010101010101010101010101010101",
            "spanId": "0202020202020202",
            "parentSpanId": "abababababababab",
            "name": "create pods",
            "kind": 2,
            "startTimeUnixNano": "0",
            "endTimeUnixNano": "2000000000",
            "attributes": [
                {"key": "trireme.verb", "value": {"stringValue": "create"}},
                {"key": "trireme.resource", "value": {"stringValue": "pods"}},
                {"key": "http.response.status_code", "value": {"intValue": "503"}},
            ],
            "status": {"code": 2},
        });
        assert_eq!(value, expected);
    }
}
