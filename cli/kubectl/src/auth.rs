//! `auth` command: credentials for people, and questions about permissions.

mod can_i;
mod reconcile;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use trireme_cli_runtime::duration;
use trireme_cli_runtime::exit::{Exit, Failure, between_steps};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{OutputArgs, print, print_objects, say, warn};
use trireme_cli_runtime::resolve::Discovery;
use trireme_cli_runtime::resources::{Selection, WriteOptions, object_of};
use trireme_cli_runtime::session::{ConnectArgs, Session};
use trireme_cli_runtime::world::WorldReader;
use trireme_client::join::create_user;
use trireme_client::{Kubeconfig, Link};
use trireme_kinds::human::shell_word;
use trireme_policy::rbac::{Access, RbacIndex};
use trireme_proto::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use trireme_proto::v1::cluster_client::ClusterClient;
use trireme_proto::v1::{ResourceRef, RotateTokenKeyRequest};

use self::can_i::CanIArgs;
use self::reconcile::ReconcileArgs;

const AUTHENTICATION: &str = "authentication.k8s.io";

/// Flags of `auth`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme auth kubeconfig ann --group devs --ttl 8h --output ann.kubeconfig
  trireme auth login ann.kubeconfig
  trireme auth whoami
  trireme auth can-i create deployments -n shop
  trireme auth can-i --list -n shop
  trireme auth can-i get secrets --as ann
  trireme auth who-can delete pods -n shop
  trireme auth rotate-keys

A person's certificate cannot be revoked, so give it a short time. What the person may do, roles and bindings define:
  trireme create rolebinding ann --clusterrole edit --user ann -n shop")]
pub struct AuthArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create a kubeconfig for a person
    Kubeconfig(KubeconfigArgs),
    /// Use a kubeconfig from now on
    Login {
        /// Kubeconfig from an administrator
        file: PathBuf,
        /// Replace an existing ~/.kube/config
        #[arg(long)]
        replace: bool,
    },
    /// Show your name and groups
    Whoami {
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Create and extend roles and their bindings, without removing permissions
    Reconcile(ReconcileArgs),
    /// Check whether you may do something
    CanI(CanIArgs),
    /// Show who may do something
    WhoCan(Question),
    /// Sign the tokens of service accounts with a new key
    RotateKeys {
        /// Refuse all tokens of older keys at once; pods get new ones within a minute
        #[arg(long)]
        revoke: bool,
    },
}

#[derive(Debug, Args)]
struct KubeconfigArgs {
    /// Name of the person
    user: String,
    /// Group of the person; repeatable
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// Validity of the certificate
    #[arg(long, default_value = "24h", value_parser = duration::parse, value_name = "DURATION")]
    ttl: Duration,
    /// File to write; it must not have other clusters or users (default: standard output)
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Flags of `who-can`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme who-can delete pods
  trireme who-can get secrets -n shop")]
pub struct WhoCanArgs {
    /// The action to check.
    #[command(flatten)]
    pub question: Question,
}

/// An action on a resource.
#[derive(Debug, Args)]
pub struct Question {
    /// Verb, such as `get`, `list`, `create` or `delete`
    verb: String,
    /// Resource, such as `pods`, `pods/log` or `deployments.apps`; or a path such as `/metrics`
    resource: String,
    /// Name of the object
    name: Option<String>,
    /// Ask about all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
}

/// A resource as the API names it.
#[derive(Debug, PartialEq)]
struct Resource {
    group: String,
    plural: String,
    subresource: String,
    is_namespaced: bool,
}

/// Runs `trireme auth`.
pub async fn run(args: AuthArgs, connect: &ConnectArgs) -> Result<()> {
    match args.verb {
        Verb::Login { file, replace } => login(file, replace, connect).await,
        Verb::Kubeconfig(args) => create_kubeconfig(&args, &Session::open(connect)?).await,
        Verb::Whoami { output } => whoami(&output, &Session::open(connect)?).await,
        Verb::Reconcile(args) => reconcile::run(&args, &Session::open(connect)?).await,
        Verb::CanI(args) => can_i::run(args, &Session::open(connect)?).await,
        Verb::WhoCan(question) => who_can(&question, &Session::open(connect)?).await,
        Verb::RotateKeys { revoke } => rotate_keys(revoke, &Session::open(connect)?)
            .await
            .map_err(between_steps),
    }
}

async fn create_kubeconfig(args: &KubeconfigArgs, session: &Session) -> Result<()> {
    let credentials = create_user(&session.client, &args.user, &args.group, args.ttl).await?;
    let connection = session.client.connection();
    let servers = if credentials.servers.is_empty() {
        connection.endpoints()
    } else {
        credentials.servers
    };
    let ca_pem = &credentials.ca_pem;
    let mut kubeconfig = Kubeconfig::new("trireme", &args.user, &servers, ca_pem, &credentials.identity);
    // The servers do not know of a load balancer or a DNS name in front of them.
    let in_use = connection.link().await?.endpoint;
    if let Some(address) = &connection.config().balancer {
        kubeconfig.set_balancer(address)?;
    } else if !servers.contains(&in_use) {
        kubeconfig.set_servers(&[vec![in_use], servers].concat())?;
    }
    let Some(path) = &args.output else {
        return print(&kubeconfig.to_yaml());
    };
    write_kubeconfig(&kubeconfig, path)?;
    let end = jiff::Timestamp::from_second(credentials.expires_at_seconds).unwrap_or_default();
    say(format!(
        "{} written; its certificate is valid until {end}",
        path.display()
    ))
}

/// Writes a kubeconfig, unless the file has credentials that would be lost.
pub fn write_kubeconfig(kubeconfig: &Kubeconfig, path: &std::path::Path) -> Result<()> {
    if Kubeconfig::read(path).is_ok_and(|present| !present.is_replaced_by(kubeconfig)) {
        let message = format!("{} has other clusters or users, which would be lost", path.display());
        let help = "write another file, and merge both: KUBECONFIG=NEW:OLD trireme config view --flatten > MERGED";
        return Err(Failure::new(Exit::Local, message).help(help).into());
    }
    Ok(kubeconfig.write(path)?)
}

/// Checks that a kubeconfig works, and copies it to the place where all programs look.
async fn login(file: PathBuf, replace: bool, connect: &ConnectArgs) -> Result<()> {
    let local = |message: String| Failure::new(Exit::Local, message);
    let connect = ConnectArgs {
        kubeconfig: Some(file.display().to_string()),
        ..connect.clone()
    };
    let user = own_identity(&Session::open(&connect)?).await?;
    let home = std::env::home_dir().ok_or_else(|| local("this user has no home directory".to_owned()))?;
    let place = home.join(".kube/config");
    if place.exists() && !replace {
        return Err(local(format!("{} exists", place.display()))
            .help(format!(
                "pass --replace to replace it, or use the new file with KUBECONFIG={}",
                shell_word(file.display())
            ))
            .into());
    }
    let directory = place.parent().unwrap_or(&home);
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    Kubeconfig::read(&file)?.write(&place)?;
    say(format!(
        "you are {}; trireme and kubectl now use {}",
        user.text("/status/userInfo/username"),
        place.display()
    ))
}

async fn whoami(output: &OutputArgs, session: &Session) -> Result<()> {
    let user = own_identity(session).await?;
    if let Some(format) = output.chosen() {
        return print_objects(&format, &[user], true);
    }
    let info = |field: &str| format!("/status/userInfo/{field}");
    let mut table = Table::new(["Attribute", "Value"]);
    table.row(["Username", user.text(&info("username"))]);
    if !user.text(&info("uid")).is_empty() {
        table.row(["UID", user.text(&info("uid"))]);
    }
    table.row(["Groups".to_owned(), bracketed(user.list(&info("groups")))]);
    print(&table.render(true))
}

async fn own_identity(session: &Session) -> Result<Object> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    ask(session, AUTHENTICATION, "selfsubjectreviews", review).await
}

async fn ask(session: &Session, group: &str, plural: &str, review: Value) -> Result<Object> {
    let place = ResourceRef {
        group: group.to_owned(),
        resource: plural.to_owned(),
        ..ResourceRef::default()
    };
    let review = Object::new(review).context("a generated object is well-formed")?;
    let item = session
        .resources()
        .create(&place, &review, &WriteOptions::default())
        .await?;
    object_of(&item)
}

/// Shows who may do something.
pub async fn who_can(question: &Question, session: &Session) -> Result<()> {
    if question.resource.starts_with('/') {
        return Err(Failure::usage("who-can answers for resources, not for paths").into());
    }
    let resource = resolve(&question.resource, &session.discovery().await?);
    let namespace = namespace_of(question, &resource, session);
    let mut reader = WorldReader::new(session.resources());
    let everything = Selection::default();
    reader.read::<ClusterRole>("", &everything).await?;
    reader.read::<ClusterRoleBinding>("", &everything).await?;
    reader.read_if_allowed::<Role>(&namespace, &everything).await?;
    reader.read_if_allowed::<RoleBinding>(&namespace, &everything).await?;
    let index = RbacIndex::of(&reader.world);
    let access = Access {
        verb: &question.verb,
        group: &resource.group,
        resource: &resource.plural,
        subresource: &resource.subresource,
        namespace: &namespace,
        name: question.name.as_deref().unwrap_or_default(),
    };
    let mut table = Table::new(["Kind", "Name", "Binding", "Role"]);
    for grant in index.who_can(access) {
        let kind = format!("{:?}", grant.subject_kind);
        let (binding, role) = (grant.binding.to_string(), grant.role.to_string());
        table.row([kind, grant.subject.to_owned(), binding, role]);
    }
    if table.is_empty() {
        warn("only the group system:masters, which may do everything");
        return Ok(());
    }
    print(&table.render(true))
}

async fn rotate_keys(revoke: bool, session: &Session) -> Result<()> {
    let call = |link: Link| async move {
        let request = RotateTokenKeyRequest { revoke_older: revoke };
        ClusterClient::new(link.channel).rotate_token_key(request).await
    };
    let answer = session.client.write(call).await?;
    say(format!("the new key is {}", answer.key_id))
}

fn namespace_of(question: &Question, resource: &Resource, session: &Session) -> String {
    if question.all_namespaces || !resource.is_namespaced {
        String::new()
    } else {
        session.namespace.clone()
    }
}

/// Resolves a resource by any of its names. Unknown ones are taken as they are: permissions can name what this cluster does not
/// serve.
fn resolve(text: &str, discovery: &Discovery) -> Resource {
    let (name, subresource) = text.split_once('/').unwrap_or((text, ""));
    let (plural, group, is_namespaced) = match discovery.resource(name) {
        Ok(found) => (found.plural.clone(), found.group.clone(), found.namespaced),
        Err(_) => {
            let (plural, group) = name
                .split_once('.')
                .unwrap_or((name, if name == "*" { "*" } else { "" }));
            (plural.to_owned(), group.to_owned(), true)
        }
    };
    Resource {
        group,
        plural,
        subresource: subresource.to_owned(),
        is_namespaced,
    }
}

/// Formats a list as `kubectl` does: `[get list]`.
fn bracketed(values: &[Value]) -> String {
    let texts = values.iter().filter_map(Value::as_str);
    format!("[{}]", texts.collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::ApiResource;

    use super::*;

    #[test]
    fn resources_are_found_by_every_name() {
        let deployment = ApiResource {
            group: "apps".to_owned(),
            version: "v1".to_owned(),
            kind: "Deployment".to_owned(),
            plural: "deployments".to_owned(),
            singular: "deployment".to_owned(),
            short_names: vec!["deploy".to_owned()],
            namespaced: true,
            ..ApiResource::default()
        };
        let discovery = Discovery::new(vec![deployment]);
        for (text, group, plural, subresource) in [
            ("deploy", "apps", "deployments", ""),
            ("deployments.apps/scale", "apps", "deployments", "scale"),
            ("certificates.cert-manager.io", "cert-manager.io", "certificates", ""),
            ("*", "*", "*", ""),
        ] {
            let found = resolve(text, &discovery);
            assert_eq!(
                (found.group.as_str(), found.plural.as_str(), found.subresource.as_str()),
                (group, plural, subresource),
                "{text}"
            );
        }
    }
}
