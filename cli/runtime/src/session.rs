//! Connection of a command to the cluster: kubeconfig, servers, namespace and kinds.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use trireme_admission::apply::APPLIER;
use trireme_client::kubeconfig::Access;
use trireme_client::{ActsAs, Client, Kubeconfig, Overrides};
use trireme_proto::v1::ApiResource;

use crate::error_id::ErrorId;
use crate::exit::{Exit, Failure};
use crate::kinds_cache::KindsCache;
use crate::object::Object;
use crate::resolve::Discovery;
use crate::resources::Resources;
use crate::{limits, trust};

/// Flags of every command that connects to a cluster.
///
/// Names that begin with `connect-` belong to options that `kubectl` has without this word. Some commands have options of
/// their own with these names, so `trireme::habits` adds it where they have none.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ConnectArgs {
    /// Kubeconfig file with credentials and server addresses; several are separated by colons
    #[arg(long, global = true, env = "KUBECONFIG", value_name = "FILE", hide = true)]
    pub kubeconfig: Option<String>,
    /// Context in the kubeconfig file (default: its current context)
    #[arg(long, global = true, value_name = "NAME", hide = true)]
    pub context: Option<String>,
    /// Address (host:port) of a server, instead of the addresses in the kubeconfig file; repeatable
    #[arg(short = 's', long, global = true, value_name = "HOST:PORT", hide = true)]
    pub server: Vec<String>,
    /// Namespace (default: that of the context, or `default`)
    #[arg(short = 'n', long, global = true, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Time after which the command fails; 0 for no limit
    #[arg(
        long,
        global = true,
        value_name = "DURATION",
        value_parser = crate::duration::parse,
        hide = true
    )]
    pub request_timeout: Option<Duration>,
    /// User to act as, such as `ann` or system:serviceaccount:NAMESPACE:NAME
    #[arg(long = "as", global = true, value_name = "USER", hide = true)]
    pub as_user: Option<String>,
    /// Group to act as; repeatable
    #[arg(long = "as-group", global = true, value_name = "NAME", hide = true)]
    pub as_groups: Vec<String>,
    /// UID to act as
    #[arg(long, global = true, value_name = "UID", hide = true)]
    pub as_uid: Option<String>,
    /// Objects in one page of a list; 0 to read all at once
    #[arg(long, global = true, value_name = "OBJECTS", hide = true)]
    pub chunk_size: Option<u32>,
    /// Folder in which completion keeps the kinds that the cluster has
    #[arg(long, global = true, value_name = "FOLDER", hide = true)]
    pub cache_dir: Option<PathBuf>,
    /// Cluster in the kubeconfig file
    #[arg(long, global = true, value_name = "NAME", hide = true)]
    pub connect_cluster: Option<String>,
    /// User in the kubeconfig file
    #[arg(long, global = true, value_name = "NAME", hide = true)]
    pub connect_user: Option<String>,
    /// Bearer token to use instead of the user's credentials
    #[arg(long, global = true, value_name = "TOKEN", hide = true)]
    pub connect_token: Option<String>,
    /// File with the certificate of the cluster's authority
    #[arg(long, global = true, value_name = "FILE", hide = true)]
    pub connect_certificate_authority: Option<String>,
    /// File with the user's certificate
    #[arg(long, global = true, value_name = "FILE", hide = true)]
    pub connect_client_certificate: Option<String>,
    /// File with the key of the user's certificate
    #[arg(long, global = true, value_name = "FILE", hide = true)]
    pub connect_client_key: Option<String>,
    /// Name that the servers' certificates must have
    #[arg(long, global = true, value_name = "NAME", hide = true)]
    pub connect_tls_server_name: Option<String>,
}

/// Returns the value of an option. As in `kubectl`, an empty one counts as none: scripts pass variables that may be empty.
fn given(value: &Option<String>) -> Option<String> {
    value.clone().filter(|value| !value.is_empty())
}

/// Default locations of the kubeconfig.
const USUAL_PLACES: [&str; 2] = [".trireme/admin.kubeconfig", "/var/lib/trireme/admin.kubeconfig"];

/// A connection to a cluster for one command.
#[derive(Debug, Clone)]
pub struct Session {
    /// API client.
    pub client: Client,
    /// Namespace that the command works in.
    pub namespace: String,
    /// Addresses of the servers.
    pub servers: Vec<String>,
    /// The namespace was set by a flag.
    pub namespace_is_explicit: bool,
    cache: KindsCache,
    /// Objects in one page of a list; 0 for all.
    page_items: i64,
    /// Owner of the fields that the command changes.
    field_manager: &'static str,
}

impl ConnectArgs {
    /// Returns the values that replace those of the kubeconfig.
    fn overrides(&self) -> Overrides {
        let file = |name: &Option<String>| {
            let path = std::path::absolute(given(name)?).ok()?;
            Some(path.display().to_string())
        };
        Overrides {
            context: given(&self.context),
            cluster: given(&self.connect_cluster),
            user: given(&self.connect_user),
            certificate_authority: file(&self.connect_certificate_authority),
            tls_server_name: given(&self.connect_tls_server_name),
            client_certificate: file(&self.connect_client_certificate),
            client_key: file(&self.connect_client_key),
            token: given(&self.connect_token),
        }
    }

    /// Returns the addresses of the servers that the flags name.
    fn servers(&self) -> Vec<String> {
        let named = self.server.iter().filter(|server| !server.is_empty());
        named.map(|server| address(server)).collect()
    }

    /// Returns the other user that the flags name.
    fn acts_as(&self) -> Result<Option<ActsAs>> {
        let user = self.as_user.as_deref().unwrap_or_default();
        let uid = self.as_uid.as_deref().unwrap_or_default();
        if user.is_empty() && !(self.as_groups.is_empty() && uid.is_empty()) {
            let failure = Failure::usage("requesting groups or a uid without impersonating a user");
            return Err(failure.help("pass --as USER, too").into());
        }
        let named = (!user.is_empty()).then(|| ActsAs::new(user, &self.as_groups, uid));
        Ok(named.transpose()?)
    }

    /// Returns the cache of the kinds that the cluster with this server has.
    fn cache(&self, server: &str) -> KindsCache {
        let usual = || std::env::home_dir().map(|home| home.join(".kube/cache"));
        KindsCache::new(self.cache_dir.clone().or_else(usual).as_deref(), server)
    }
}

impl Session {
    /// Reads the kubeconfig. The first request connects.
    pub fn open(args: &ConnectArgs) -> Result<Self> {
        let access = read_access(args)?;
        let mut config = access.config;
        let named = args.servers();
        if !named.is_empty() {
            config.endpoints = named;
            config.balancer = None;
        }
        if let Some(named) = args.acts_as()? {
            config.acts_as = named;
        }
        config.retry_for = limits::RETRY_FOR;
        config.connect_timeout = limits::CONNECT_TIMEOUT;
        config.handshake_timeout = limits::HANDSHAKE_TIMEOUT;
        config.retry_while_unreachable = limits::RETRY_WHILE_UNREACHABLE;
        config.give_up_without_quorum = true;
        let servers = config.endpoints.clone();
        let cache = args.cache(servers.first().map(String::as_str).unwrap_or_default());
        let client = Client::new(config)?;
        let from_context = Some(access.namespace).filter(|n| !n.is_empty());
        let named = given(&args.namespace);
        let namespace_is_explicit = named.is_some();
        let namespace = named.or(from_context).unwrap_or_else(|| "default".to_owned());
        Ok(Self {
            client,
            namespace,
            servers,
            namespace_is_explicit,
            cache,
            page_items: args.chunk_size.map_or(limits::LIST_PAGE_ITEMS, i64::from),
            field_manager: APPLIER,
        })
    }

    /// Uses a client that was made without the flags, and the usual namespace.
    pub fn over(client: Client) -> Self {
        Self {
            servers: client.connection().endpoints(),
            client,
            namespace: "default".to_owned(),
            namespace_is_explicit: false,
            cache: KindsCache::new(None, ""),
            page_items: limits::LIST_PAGE_ITEMS,
            field_manager: APPLIER,
        }
    }

    /// Makes a manager the owner of the fields that the command changes.
    #[must_use]
    pub fn managed_by(self, field_manager: &'static str) -> Self {
        Self { field_manager, ..self }
    }

    /// Returns the namespace of an object in a manifest; empty for a cluster-scoped kind. Fails if the command line names another
    /// namespace.
    pub fn namespace_of<'o>(&'o self, object: &'o Object, kind: &ApiResource) -> Result<&'o str, Failure> {
        match object.namespace() {
            _ if !kind.namespaced => Ok(""),
            "" => Ok(&self.namespace),
            named if self.namespace_is_explicit && named != self.namespace => Err(Failure::usage(format!(
                "the namespace from the provided object {named:?} does not match the namespace {:?}. You must pass \
                 '--namespace={named}' to perform this operation.",
                self.namespace
            ))),
            named => Ok(named),
        }
    }

    /// Reads the kinds that the cluster supports.
    pub async fn discovery(&self) -> Result<Discovery> {
        let found = self.client.discover().await?;
        self.cache.keep(&found);
        Ok(Discovery::new(found.resources))
    }

    /// Returns the kinds that the cluster supported when a command asked last. Asks if that was long ago.
    pub async fn cached_discovery(&self) -> Result<Discovery> {
        match self.cache.read() {
            Some(known) => Ok(Discovery::new(known.resources)),
            None => self.discovery().await,
        }
    }

    /// Returns the kinds without a request. Custom ones are among them if a command has asked lately.
    pub fn offline_discovery(&self) -> Discovery {
        let known = self.cache.read();
        known.map_or_else(Discovery::built_in, |known| Discovery::new(known.resources))
    }

    /// Returns a dynamic client with the session's page size and field manager.
    pub fn resources(&self) -> Resources {
        Resources::new(&self.client, self.page_items).managed_by(self.field_manager)
    }
}

/// Returns the host and port of a server, which may be given as a URL.
fn address(server: &str) -> String {
    let is_url = server.contains("://");
    let address = server.trim_start_matches("https://").trim_end_matches('/');
    let has_port = address
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if is_url && !has_port {
        return format!("{address}:443");
    }
    address.to_owned()
}

fn read_access(args: &ConnectArgs) -> Result<Access> {
    let files = match kubeconfig_files(args.kubeconfig.as_deref()) {
        Ok(files) => files,
        // The flags can say everything.
        Err(_) if !args.servers().is_empty() && args.overrides() != Overrides::default() => Vec::new(),
        Err(failure) => return Err(failure.into()),
    };
    let directory = files.first().and_then(|file| file.parent()).unwrap_or(Path::new("."));
    let kubeconfig = Kubeconfig::read_all(&files)?.with(&args.overrides())?;
    Ok(kubeconfig.access(None, directory)?)
}

/// Returns the named kubeconfig files that exist, or the first one if none does. If none is named, returns the first of the
/// usual ones that exists.
pub fn kubeconfig_files(named: Option<&str>) -> Result<Vec<PathBuf>, Failure> {
    if let Some(named) = named.filter(|n| !n.is_empty()) {
        let named: Vec<PathBuf> = named.split(':').filter(|p| !p.is_empty()).map(PathBuf::from).collect();
        let existing: Vec<PathBuf> = named.iter().filter(|path| path.exists()).cloned().collect();
        let first = || vec![named.first().cloned().unwrap_or_default()];
        return Ok(if existing.is_empty() { first() } else { existing });
    }
    let home = std::env::home_dir().map(|home| home.join(".kube/config"));
    let found = USUAL_PLACES
        .iter()
        .map(PathBuf::from)
        .chain(home)
        .find(|path| path.exists());
    if let Some(path) = found.as_ref().filter(|path| path.starts_with(DEFAULT_DATA_DIR)) {
        trust::check_kubeconfig(path)?;
    }
    found.map(|path| vec![path]).ok_or_else(|| {
        Failure::new(
            Exit::Local,
            "no kubeconfig file is named, and none is in the usual places",
        )
        .id(ErrorId::NoKubeconfig)
        .help("set KUBECONFIG or pass --kubeconfig FILE; `trireme up` starts a local cluster and makes one")
    })
}

/// Default directory of a local cluster.
pub const DEFAULT_DATA_DIR: &str = ".trireme";

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_server_is_an_address_or_a_url() {
        for (server, expected) in [
            ("127.0.0.1:6443", "127.0.0.1:6443"),
            ("https://api.example:6443/", "api.example:6443"),
            ("https://api.example", "api.example:443"),
        ] {
            assert_eq!(address(server), expected);
        }
    }

    #[test]
    fn empty_options_count_as_none() {
        let empty = || Some(String::new());
        let args = ConnectArgs {
            context: empty(),
            server: vec![String::new()],
            connect_token: empty(),
            connect_certificate_authority: empty(),
            ..ConnectArgs::default()
        };
        assert_eq!(args.overrides(), Overrides::default());
        assert!(args.servers().is_empty());
        // An empty namespace would mean all of them.
        assert_eq!(given(&empty()), None);
        assert_eq!(given(&Some("shop".to_owned())).as_deref(), Some("shop"));
    }

    #[test]
    fn files_that_exist_are_used() {
        let directory = tempfile::tempdir().unwrap();
        let [one, two, none] = ["one", "two", "none"].map(|name| directory.path().join(name));
        std::fs::write(&one, "").unwrap();
        std::fs::write(&two, "").unwrap();
        let named = |paths: &[&PathBuf]| {
            let paths: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
            kubeconfig_files(Some(&paths.join(":"))).unwrap()
        };
        assert_eq!(named(&[&none, &one, &two]), [one, two]);
        assert_eq!(named(&[&none]), [none]);
    }
}
