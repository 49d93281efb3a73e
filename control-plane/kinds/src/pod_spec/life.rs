//! Validates restart rules, probes and lifecycle hooks of a container.

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::{
    core::v1::{
        Container, ContainerRestartRule, ExecAction, GrpcAction, HttpGetAction, Lifecycle, LifecycleHandler, Probe,
        SleepAction, TcpSocketAction,
    },
    meta::v1::IntOrString,
};

use super::{place::Place, validate_container::Role};
use crate::validation::{int_or_string, names, not_negative, one_of, report};

/// Allowed stop signals, besides real-time signals.
const SIGNALS: &[&str] = &[
    "SIGABRT",
    "SIGALRM",
    "SIGBUS",
    "SIGCHLD",
    "SIGCLD",
    "SIGCONT",
    "SIGFPE",
    "SIGHUP",
    "SIGILL",
    "SIGINT",
    "SIGIO",
    "SIGIOT",
    "SIGKILL",
    "SIGPIPE",
    "SIGPOLL",
    "SIGPROF",
    "SIGPWR",
    "SIGQUIT",
    "SIGSEGV",
    "SIGSTKFLT",
    "SIGSTOP",
    "SIGSYS",
    "SIGTERM",
    "SIGTRAP",
    "SIGTSTP",
    "SIGTTIN",
    "SIGTTOU",
    "SIGURG",
    "SIGUSR1",
    "SIGUSR2",
    "SIGVTALRM",
    "SIGWINCH",
    "SIGXCPU",
    "SIGXFSZ",
];

/// Action of a probe or hook. Exactly one must be set.
struct Handler<'a> {
    exec: Option<&'a ExecAction>,
    http_get: Option<&'a HttpGetAction>,
    tcp_socket: Option<&'a TcpSocketAction>,
    grpc: Option<&'a GrpcAction>,
    sleep: Option<&'a SleepAction>,
}

/// Validates restart rules, probes and hooks. The path is that of the container.
pub(super) fn validate(container: &Container, role: Role, place: &Place<'_>, errors: &mut FieldErrors) {
    if let Some(policy) = &container.restart_policy {
        errors.field("restartPolicy", |errors| match role {
            Role::Main => one_of(policy, &["Always", "OnFailure", "Never"], errors),
            Role::Init | Role::Sidecar => one_of(policy, &["Always", "Never", "OnFailure"], errors),
        });
    }
    if !container.restart_policy_rules.is_empty() {
        if container.restart_policy.is_none() {
            errors.field("restartPolicy", |errors| {
                errors.required("must specify restartPolicy when restart rules are used");
            });
        }
        errors.field("restartPolicyRules", |errors| {
            restart_rules(&container.restart_policy_rules, errors);
        });
    }
    let own_grace = place.spec.termination_grace_period_seconds;
    for (field, probe) in [
        ("livenessProbe", &container.liveness_probe),
        ("readinessProbe", &container.readiness_probe),
        ("startupProbe", &container.startup_probe),
    ] {
        let Some(probe) = probe else { continue };
        errors.field(field, |errors| {
            if role == Role::Init {
                errors.forbidden("may not be set for init containers without restartPolicy=Always");
                return;
            }
            validate_probe(probe, errors);
            if field != "readinessProbe" && probe.success_threshold != 1 {
                errors.field("successThreshold", |errors| {
                    errors.invalid(probe.success_threshold, "must be 1");
                });
            }
            if let Some(seconds) = probe.termination_grace_period_seconds {
                errors.field("terminationGracePeriodSeconds", |errors| {
                    if field == "readinessProbe" {
                        errors.invalid(seconds, "must not be set for readinessProbes");
                    } else if seconds <= 0 {
                        errors.invalid(seconds, "must be greater than 0");
                    }
                });
            }
        });
    }
    if let Some(lifecycle) = &container.lifecycle {
        errors.field("lifecycle", |errors| {
            if role == Role::Init {
                errors.forbidden("may not be set for init containers without restartPolicy=Always");
                return;
            }
            validate_lifecycle(lifecycle, own_grace, place.os(), errors);
        });
    }
}

fn restart_rules(rules: &[ContainerRestartRule], errors: &mut FieldErrors) {
    if rules.len() > limits::RESTART_RULES {
        errors.too_many(rules.len(), limits::RESTART_RULES);
    }
    for (index, rule) in rules.iter().enumerate() {
        errors.index(index, |errors| {
            errors.field("action", |errors| {
                one_of(&rule.action, &["Restart", "RestartAllContainers"], errors);
            });
            errors.field("exitCodes", |errors| {
                let Some(codes) = &rule.exit_codes else {
                    return errors.required("must be specified");
                };
                errors.field("operator", |errors| one_of(&codes.operator, &["In", "NotIn"], errors));
                if codes.values.len() > limits::EXIT_CODES_PER_RULE {
                    errors.field("values", |errors| {
                        errors.too_many(codes.values.len(), limits::EXIT_CODES_PER_RULE);
                    });
                }
            });
        });
    }
}

fn validate_probe(probe: &Probe, errors: &mut FieldErrors) {
    let handler = probe.handler.clone().unwrap_or_default();
    let handler = Handler {
        exec: handler.exec.as_ref(),
        http_get: handler.http_get.as_ref(),
        tcp_socket: handler.tcp_socket.as_ref(),
        grpc: handler.grpc.as_ref(),
        sleep: None,
    };
    validate_handler(&handler, None, errors);
    for (field, value) in [
        ("initialDelaySeconds", probe.initial_delay_seconds),
        ("timeoutSeconds", probe.timeout_seconds),
        ("periodSeconds", probe.period_seconds),
        ("successThreshold", probe.success_threshold),
        ("failureThreshold", probe.failure_threshold),
    ] {
        errors.field(field, |errors| not_negative(value.into(), errors));
    }
}

fn validate_lifecycle(lifecycle: &Lifecycle, own_grace: Option<i64>, os: Option<&str>, errors: &mut FieldErrors) {
    let hooks: [(_, &Option<LifecycleHandler>); 2] =
        [("postStart", &lifecycle.post_start), ("preStop", &lifecycle.pre_stop)];
    for (field, handler) in hooks {
        let Some(handler) = handler else { continue };
        let handler = Handler {
            exec: handler.exec.as_ref(),
            http_get: handler.http_get.as_ref(),
            tcp_socket: handler.tcp_socket.as_ref(),
            sleep: handler.sleep.as_ref(),
            grpc: None,
        };
        errors.field(field, |errors| validate_handler(&handler, own_grace, errors));
    }
    if let Some(signal) = &lifecycle.stop_signal {
        errors.field("stopSignal", |errors| match os {
            None => errors.forbidden("may not be set for containers with empty `spec.os.name`"),
            Some("windows") => one_of(signal, &["SIGKILL", "SIGTERM"], errors),
            Some(_) if signal.starts_with("SIGRTMIN") || signal.starts_with("SIGRTMAX") => {}
            Some(_) => one_of(signal, SIGNALS, errors),
        });
    }
}

/// Validates the first action and rejects all others.
fn validate_handler(handler: &Handler<'_>, own_grace: Option<i64>, errors: &mut FieldErrors) {
    let mut is_first = true;
    let mut one = |field: &str, check: &mut dyn FnMut(&mut FieldErrors)| {
        errors.field(field, |errors| {
            if std::mem::take(&mut is_first) {
                check(errors);
            } else {
                errors.forbidden("may not specify more than 1 handler type");
            }
        });
    };
    if let Some(exec) = handler.exec {
        one("exec", &mut |errors| {
            if exec.command.is_empty() {
                errors.field("command", |errors| errors.required(""));
            }
        });
    }
    if let Some(http) = handler.http_get {
        one("httpGet", &mut |errors| validate_http(http, errors));
    }
    if let Some(tcp) = handler.tcp_socket {
        one("tcpSocket", &mut |errors| {
            errors.field("port", |errors| port_or_name(tcp.port.as_ref(), errors));
        });
    }
    if let Some(grpc) = handler.grpc {
        one("grpc", &mut |errors| {
            errors.field("port", |errors| port_number(grpc.port, errors));
        });
    }
    if let Some(sleep) = handler.sleep {
        one("sleep", &mut |errors| {
            if sleep.seconds < 0 || own_grace.is_some_and(|most| sleep.seconds > most) {
                let most = own_grace.unwrap_or_default();
                errors.invalid(
                    sleep.seconds,
                    format_args!("must be non-negative and less than terminationGracePeriodSeconds ({most})"),
                );
            }
        });
    }
    if is_first {
        errors.required("must specify a handler type");
    }
}

fn validate_http(http: &HttpGetAction, errors: &mut FieldErrors) {
    if http.path.is_empty() {
        errors.field("path", |errors| errors.required(""));
    }
    errors.field("port", |errors| port_or_name(http.port.as_ref(), errors));
    errors.field("scheme", |errors| one_of(&http.scheme, &["HTTP", "HTTPS"], errors));
    errors.field("httpHeaders", |errors| {
        for header in &http.http_headers {
            report(&header.name, names::http_header_name(&header.name), errors);
        }
    });
}

/// Validates a port number or name.
fn port_or_name(port: Option<&IntOrString>, errors: &mut FieldErrors) {
    match int_or_string(port) {
        Ok(number) => port_number(number, errors),
        Err(name) => report(name, names::port_name(name), errors),
    }
}

/// Validates a port number.
pub(super) fn port_number(number: i32, errors: &mut FieldErrors) {
    for complaint in names::port_number(number.into()) {
        errors.invalid(number, complaint);
    }
}
