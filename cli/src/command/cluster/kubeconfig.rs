//! `cluster kubeconfig` command: creates a kubeconfig with a new administrator's certificate.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::output::{print, say};
use trireme_cli_runtime::session::Session;
use trireme_client::Kubeconfig;
use trireme_client::join::renew;
use trireme_control_plane::server::new_admin_kubeconfig;
use trireme_kubectl::auth::write_kubeconfig;

/// Flags of `cluster kubeconfig`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster kubeconfig --data-dir /var/lib/trireme --output a.kubeconfig
  trireme cluster kubeconfig --output renewed.kubeconfig

An administrator's certificate is valid for one year. With --data-dir, on a server's machine, the command works even if
every certificate has expired. Without it, a valid kubeconfig is needed. Servers renew the file
admin.kubeconfig in their data directory automatically.")]
pub(crate) struct KubeconfigArgs {
    /// Data directory of a server on this machine, which contains the keys to create a certificate
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// File to write; it must not have other clusters or users (default: standard output)
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl KubeconfigArgs {
    /// Creates the kubeconfig from a server's data directory.
    pub(super) fn run_in(&self, data_dir: &Path) -> Result<()> {
        self.deliver(&new_admin_kubeconfig(data_dir)?)
    }

    /// Creates the kubeconfig through a server, with the current certificate.
    pub(super) async fn run(&self, session: &Session) -> Result<()> {
        let renewed = renew(&session.client).await?;
        let servers = session.client.connection().endpoints();
        let mut kubeconfig = Kubeconfig::new("trireme", "admin", &servers, &renewed.ca_pem, &renewed.identity);
        if let Some(address) = &session.client.connection().config().balancer {
            kubeconfig.set_balancer(address)?;
        }
        self.deliver(&kubeconfig)
    }

    fn deliver(&self, kubeconfig: &Kubeconfig) -> Result<()> {
        let Some(path) = &self.output else {
            return print(&kubeconfig.to_yaml());
        };
        write_kubeconfig(kubeconfig, path)?;
        say(format!(
            "{} written; its certificate is valid for one year",
            path.display()
        ))
    }
}
