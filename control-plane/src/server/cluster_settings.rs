//! Applies the cluster's settings on this server, at its start and after each change.

use std::{convert::Infallible, net::IpAddr, sync::Arc};

use tokio::sync::watch;
use trireme_base::{limits::SETTINGS_RETRY_PAUSE, settings::ClusterSettings, status::ApiError};
use trireme_kv::Consistency;
use trireme_registry::Registry;
use trireme_store::Store;
use trireme_world::controller::selection::ControllerSelection;

/// Follows the stored settings.
pub(super) struct SettingsFollower {
    pub(super) store: Arc<Store>,
    pub(super) registry: Arc<Registry>,
    /// This server's flags. They become the cluster's settings if it has none.
    pub(super) flags: ClusterSettings,
    /// Controllers that this server runs while it leads; `None` until the settings were read.
    pub(super) controllers: watch::Sender<Option<ControllerSelection>>,
    /// Receives the virtual IP; `None` if this server ignores it.
    pub(super) virtual_ip: Option<watch::Sender<Option<IpAddr>>>,
}

impl SettingsFollower {
    pub(super) async fn run(self) -> Infallible {
        let mut applied = None;
        loop {
            if let Err(error) = self.apply_until_changed(&mut applied).await {
                tracing::debug!(%error, "cannot follow the cluster's settings; retrying");
                tokio::time::sleep(SETTINGS_RETRY_PAUSE).await;
            }
        }
    }

    async fn apply_until_changed(&self, applied: &mut Option<ClusterSettings>) -> Result<(), ApiError> {
        let (stored, revision) = self.registry.cluster_settings(Consistency::Serializable).await?;
        let settings = stored.as_ref().unwrap_or(&self.flags);
        if applied.as_ref() != Some(settings) {
            self.apply(settings);
            *applied = Some(settings.clone());
        }
        if stored.is_none() && self.flags != ClusterSettings::default() {
            self.registry.create_cluster_settings(&self.flags).await?;
        }
        self.registry.cluster_settings_changed(revision).await
    }

    fn apply(&self, settings: &ClusterSettings) {
        self.registry
            .set_default_toleration(settings.default_toleration_seconds());
        self.store.set_retention(settings.retention());
        if let Some(virtual_ip) = &self.virtual_ip {
            virtual_ip.send_replace(settings.virtual_ip());
        }
        let selection = Some(settings.controllers());
        // Each value that is sent starts the leader's loops again.
        if *self.controllers.borrow() != selection {
            self.controllers.send_replace(selection);
        }
        tracing::info!(settings = ?settings.to_data(), "applied the cluster's settings");
        for difference in self.flags.differences(settings) {
            tracing::warn!(
                difference,
                "ignored a flag: the cluster's value counts; change it with `trireme cluster settings`"
            );
        }
    }
}
