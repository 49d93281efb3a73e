//! Socket where device plugins register. They see by a new socket that the agent has started, and register again.

use super::Devices;
use crate::plugins::connections::connections;
use crate::plugins::socket::listen;
use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use trireme_node_base::limits;
use trireme_proto::plugins::devices::registration_server::{Registration, RegistrationServer};
use trireme_proto::plugins::devices::{Empty, RegisterRequest};

const SOCKET: &str = "kubelet.sock";

/// Takes registrations while the agent runs.
pub(super) async fn run(devices: Devices) {
    loop {
        if let Err(error) = serve(&devices).await {
            tracing::warn!(
                error = trireme_node_base::message::error_chain(&*error),
                "device plugins cannot register"
            );
        }
        tokio::time::sleep(limits::PLUGIN_BACKOFF_MAX).await;
    }
}

async fn serve(devices: &Devices) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let directory = devices.directory();
    std::fs::create_dir_all(&directory)?;
    remove_sockets(&directory)?;
    let listener = listen(&directory.join(SOCKET))?;
    let service = RegistrationServer::new(Registrar(devices.clone()));
    let server = Server::builder().add_service(service);
    Ok(server.serve_with_incoming(connections(listener)).await?)
}

/// Removes the sockets of the last agent and of its plugins.
fn remove_sockets(directory: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.symlink_metadata()?.file_type().is_socket() {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

struct Registrar(Devices);

#[tonic::async_trait]
impl Registration for Registrar {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let request = request.into_inner();
        let socket = trireme_node_base::paths::join_component(&self.0.directory(), &request.endpoint);
        let socket = socket.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let registered = self
            .0
            .register(&request.resource_name, &[&request.version], socket, request.options);
        registered.map_err(Status::invalid_argument)?;
        Ok(Response::new(Empty {}))
    }
}
