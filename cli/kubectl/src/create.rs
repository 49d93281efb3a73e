//! `create` command: creates objects from manifests, or simple ones from flags.

mod access;
mod data;
mod policy;
mod service;
mod token;
mod workload;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use trireme_cli_runtime::definitions::NewKinds;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::http::{Method, print_response};
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::{Document, FileArgs};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::warn_all;
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::object_of;
use trireme_cli_runtime::selected::LabelSelectorArgs;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::tell;
use trireme_cli_runtime::write_args::{DryRun, WriteArgs};
use trireme_cli_runtime::written::WrittenArgs;
use trireme_client::ClientError;
use trireme_proto::yaml;

pub(crate) use self::access::PATH_VERBS;
use crate::edit::{in_editor, read_one};

/// Flags of `create`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  trireme create -f hello.yaml
  trireme create namespace shop
  trireme create configmap app --from-literal mode=fast --from-file app.conf
  trireme create secret generic keys --from-literal token=s3cret
  trireme create deployment hello --image trireme/hello:1 --replicas 3
  trireme create deployment hello --image hello:1 --dry-run=client -o yaml
  trireme create token robot --duration 1h"
)]
pub struct CreateArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    written: WrittenArgs,
    /// Change the manifests in an editor first
    #[arg(long, requires = "filename")]
    edit: bool,
    /// Send the manifest to this path of the API server, as it is
    #[arg(long, value_name = "PATH", conflicts_with = "dry_run")]
    raw: Option<String>,
    #[command(flatten)]
    labels: LabelSelectorArgs,
    #[command(subcommand)]
    what: Option<What>,
}

/// Objects that flags can create.
#[derive(Debug, Subcommand)]
enum What {
    /// A cluster role
    Clusterrole(Made<access::ClusterRoleArgs>),
    /// A cluster role binding
    Clusterrolebinding(Made<access::BindingArgs>),
    /// A ConfigMap
    #[command(visible_alias = "cm")]
    Configmap(Made<data::DataArgs>),
    /// A cron job
    #[command(visible_alias = "cj")]
    Cronjob(Made<workload::CronJobArgs>),
    /// A deployment
    #[command(visible_alias = "deploy")]
    Deployment(Made<workload::DeploymentArgs>),
    /// An ingress
    #[command(visible_alias = "ing")]
    Ingress(Made<service::IngressArgs>),
    /// A job
    Job(Made<workload::JobArgs>),
    /// A namespace
    #[command(visible_alias = "ns")]
    Namespace(Made<Named>),
    /// A pod disruption budget
    #[command(visible_alias = "pdb")]
    Poddisruptionbudget(Made<policy::BudgetArgs>),
    /// A priority class
    #[command(visible_alias = "pc")]
    Priorityclass(Made<policy::PriorityArgs>),
    /// A resource quota
    #[command(visible_alias = "resourcequota")]
    Quota(Made<policy::QuotaArgs>),
    /// A role
    Role(Made<access::RoleArgs>),
    /// A role binding
    Rolebinding(Made<access::BindingArgs>),
    /// A secret
    Secret {
        #[command(subcommand)]
        kind: SecretKind,
    },
    /// A service
    #[command(visible_alias = "svc")]
    Service {
        #[command(subcommand)]
        kind: ServiceKind,
    },
    /// A service account
    #[command(visible_alias = "sa")]
    Serviceaccount(Made<Named>),
    /// A token of a service account; it is printed and not stored
    Token(token::TokenArgs),
}

#[derive(Debug, Subcommand)]
enum SecretKind {
    /// Credentials for an image registry
    DockerRegistry(Made<data::RegistryArgs>),
    /// From files and literal values
    Generic(Made<data::SecretArgs>),
    /// A certificate with its key
    Tls(Made<data::TlsArgs>),
}

#[derive(Debug, Subcommand)]
enum ServiceKind {
    /// With an address inside the cluster
    Clusterip(Made<service::ServiceArgs>),
    /// Another name for a host outside the cluster
    Externalname(Made<service::ExternalNameArgs>),
    /// With an address outside the cluster
    Loadbalancer(Made<service::ServiceArgs>),
    /// With a port on each node
    Nodeport(Made<service::ServiceArgs>),
}

/// Flags of one kind, and those of all.
#[derive(Debug, Args)]
struct Made<T: Args> {
    #[command(flatten)]
    args: T,
    #[command(flatten)]
    written: WrittenArgs,
}

/// Flags of kinds that need only a name.
#[derive(Debug, Args)]
struct Named {
    /// Name
    name: String,
}

impl Named {
    fn object(&self, kind: &str) -> Value {
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": self.name}})
    }
}

impl What {
    /// Returns the object, and the flags for writing it. `None` for a token, which it prints.
    async fn object(self, session: &Session) -> Result<Option<(Value, WrittenArgs)>> {
        Ok(Some(match self {
            Self::Clusterrole(Made { args, written }) => (args.object(&session.discovery().await?)?, written),
            Self::Clusterrolebinding(Made { args, written }) => (args.object("ClusterRoleBinding")?, written),
            Self::Configmap(Made { args, written }) => (args.config_map()?, written),
            Self::Cronjob(Made { args, written }) => (args.object(), written),
            Self::Deployment(Made { args, written }) => (args.object()?, written),
            Self::Ingress(Made { args, written }) => (args.object()?, written),
            Self::Job(Made { args, written }) => (args.object(session).await?, written),
            Self::Namespace(Made { args, written }) => (args.object("Namespace"), written),
            Self::Poddisruptionbudget(Made { args, written }) => (args.object()?, written),
            Self::Priorityclass(Made { args, written }) => (args.object(), written),
            Self::Quota(Made { args, written }) => (args.object()?, written),
            Self::Role(Made { args, written }) => (args.object(&session.discovery().await?)?, written),
            Self::Rolebinding(Made { args, written }) => (args.object("RoleBinding")?, written),
            Self::Secret { kind } => match kind {
                SecretKind::DockerRegistry(Made { args, written }) => (args.object()?, written),
                SecretKind::Generic(Made { args, written }) => (args.object()?, written),
                SecretKind::Tls(Made { args, written }) => (args.object()?, written),
            },
            Self::Service { kind } => match kind {
                ServiceKind::Clusterip(Made { args, written }) => (args.object("ClusterIP")?, written),
                ServiceKind::Externalname(Made { args, written }) => (args.object()?, written),
                ServiceKind::Loadbalancer(Made { args, written }) => (args.object("LoadBalancer")?, written),
                ServiceKind::Nodeport(Made { args, written }) => (args.object("NodePort")?, written),
            },
            Self::Serviceaccount(Made { args, written }) => (args.object("ServiceAccount"), written),
            Self::Token(args) => return args.run(session).await.map(|()| None),
        }))
    }
}

/// Runs `trireme create`.
pub async fn run(args: CreateArgs, session: &Session) -> Result<()> {
    if let Some(path) = &args.raw {
        let content = args.files.read_as_is()?;
        return print_response(session, Method::POST, path, content).await;
    }
    let (documents, written) = match args.what {
        Some(what) => {
            let Some((object, written)) = what.object(session).await? else {
                return Ok(());
            };
            let object = Object::new(object).context("a generated object is well-formed")?;
            (vec![generated(object)], written)
        }
        None if !args.files.is_given() => {
            return Err(Failure::usage("must specify one of -f and -k")
                .help("pass -f FILE, or see `trireme create --help`")
                .into());
        }
        None => {
            let mut documents = manifest::read(&args.files).await?;
            manifest::select(&mut documents, &args.labels.selector)?;
            manifest::require_some(&documents, "create")?;
            (documents, args.written)
        }
    };
    let mut discovery = discovery_for(&written.write, session).await?;
    let mut new_kinds = NewKinds::default();
    let mut report = written.report();
    let mut outcomes = Outcomes::default();
    for mut document in documents {
        if args.edit {
            let save = async |text: String| read_one(&text);
            let text = yaml::to_string(document.object.value());
            match in_editor(None, "new.yaml", text, save).await? {
                Some(edited) => document.object = edited,
                None => {
                    tell!("Edit cancelled, no changes made.");
                    continue;
                }
            }
        }
        if written.write.dry_run == DryRun::None {
            new_kinds.await_kind(&document.object, &mut discovery, session).await?;
        }
        let stored = store(&document, &discovery, &written.write, session).await;
        let stored = stored.map_err(|error| match document.place.as_str() {
            "" => not_created(error, &document.object),
            _ => error,
        });
        if let Some(object) = outcomes.note(stored)? {
            new_kinds.add(&object);
            report.add(object, "created")?;
        }
    }
    report.finish(outcomes)
}

fn generated(object: Object) -> Document {
    Document {
        object,
        place: String::new(),
        duplicates: Vec::new(),
    }
}

/// Returns the kinds for a write. A dry run on the client side asks no server.
pub(crate) async fn discovery_for(write: &WriteArgs, session: &Session) -> Result<Discovery> {
    match write.dry_run {
        DryRun::Client => Ok(session.offline_discovery()),
        DryRun::None | DryRun::Server => session.discovery().await,
    }
}

/// Creates a generated object and returns the server's version.
pub(crate) async fn make(
    object: Object,
    write: &WriteArgs,
    discovery: &Discovery,
    session: &Session,
) -> Result<Object> {
    store(&generated(object), discovery, write, session).await
}

/// Creates one object and returns the server's version.
async fn store(document: &Document, discovery: &Discovery, write: &WriteArgs, session: &Session) -> Result<Object> {
    write.check(document);
    let is_of_manifest = !document.place.is_empty();
    let is_local = write.dry_run == DryRun::Client;
    let found = if is_of_manifest {
        discovery.of_document(document)
    } else {
        discovery.of_object(&document.object)
    };
    let resource = match found {
        Ok(resource) => Some(resource),
        Err(_) if is_local => None,
        Err(failure) => return Err(failure.into()),
    };
    let mut object = document.object.clone();
    // `kubectl` shows the namespace of an object that flags make only if a flag names it.
    let is_wanted = !is_local || is_of_manifest || session.namespace_is_explicit;
    if let Some(resource) = resource.filter(|resource| is_wanted && resource.namespaced) {
        object.set_namespace(session.namespace_of(&document.object, resource)?);
    }
    let mut object = write.with_config(object);
    write.record(&mut object);
    let Some(resource) = resource.filter(|_| !is_local) else {
        return Ok(object);
    };
    let place = reference(resource, object.namespace(), "");
    let created = session.resources().create(&place, &object, &write.options()).await;
    let item = created.map_err(|error| match document.place.as_str() {
        "" => error.into(),
        place => anyhow::Error::from(error).context(format!("error when creating {place:?}")),
    })?;
    warn_all(&item.warnings);
    object_of(&item)
}

/// Returns the error for an object that flags make. `kubectl` names the kind of most of them.
fn not_created(error: anyhow::Error, object: &Object) -> anyhow::Error {
    let kind = object.kind().to_lowercase();
    let start = match kind.as_str() {
        "clusterrole" | "namespace" | "role" => return error,
        "poddisruptionbudget" => "failed to create poddisruptionbudgets:".to_owned(),
        "resourcequota" => "failed to create quota:".to_owned(),
        "secret" => "failed to create secret".to_owned(),
        "service" => format!("failed to create {} service:", object.text("/spec/type")),
        kind => format!("failed to create {kind}:"),
    };
    match error.downcast_ref::<ClientError>().and_then(ClientError::api) {
        Some(refusal) => {
            let failure = Failure::of(&error);
            Failure::new(failure.exit, format!("{start} {refusal}"))
                .help(failure.help)
                .into()
        }
        None => error,
    }
}
