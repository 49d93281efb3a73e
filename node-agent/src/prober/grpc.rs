//! Runs the standard gRPC health check (`grpc.health.v1.Health/Check`) without TLS.

use super::Failure;
use std::net::{IpAddr, SocketAddr};
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use trireme_proto::api::core::v1::GrpcAction;

/// Maximum size of a response, in bytes. A real one has 2. The agent keeps an unfinished one until the probe's timeout.
const RESPONSE_MAX_BYTES: usize = 4096;

/// Sends one request. Only the status SERVING is a success. An empty service name means the whole server.
pub(super) async fn check(check: &GrpcAction, address: Option<IpAddr>) -> Result<(), Failure> {
    let address = address.ok_or_else(|| "the pod has no address yet".to_owned())?;
    let port = u16::try_from(check.port).map_err(|_| format!("{} is not a port", check.port))?;
    let address = SocketAddr::new(address, port);
    let unreachable = |error: tonic::transport::Error| {
        format!(
            "failed to connect service \"{address}\": {}",
            trireme_node_base::message::error_chain(&error)
        )
    };
    // Use a new connection for each probe, to detect a server that accepts no more connections.
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(unreachable)?;
    let channel = endpoint.connect().await.map_err(unreachable)?;
    let request = HealthCheckRequest {
        service: check.service.clone().unwrap_or_default(),
    };
    let mut client = HealthClient::new(channel).max_decoding_message_size(RESPONSE_MAX_BYTES);
    match client.check(request).await {
        Ok(answer) => match answer.into_inner().status() {
            ServingStatus::Serving => Ok(()),
            other => Err(format!("service unhealthy (responded with {:?})", other.as_str_name())),
        },
        Err(status) if status.code() == tonic::Code::Unimplemented => {
            Err("this server does not implement the grpc health protocol (grpc.health.v1.Health)".to_owned())
        }
        // Use the same text for all transport errors.
        Err(status) if std::error::Error::source(&status).is_some() => Err(format!(
            "health rpc failed: what answers at {address} does not speak gRPC"
        )),
        Err(status) => Err(format!("health rpc failed: {} ({:?})", status.message(), status.code())),
    }
}
