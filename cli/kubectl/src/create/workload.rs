//! Creates Deployments, Jobs and CronJobs for one or several images.

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::session::Session;

/// Flags of deployments.
#[derive(Debug, Args)]
pub(super) struct DeploymentArgs {
    /// Name
    name: String,
    /// Image of a container; repeatable
    #[arg(long, required = true, value_delimiter = ',')]
    image: Vec<String>,
    /// Number of pods
    #[arg(short = 'r', long, default_value_t = 1)]
    replicas: u32,
    /// Port that the first container listens on
    #[arg(long)]
    port: Option<u16>,
    /// Command to run instead of the image's own
    #[arg(last = true)]
    command: Vec<String>,
}

/// Flags of jobs.
#[derive(Debug, Args)]
pub(super) struct JobArgs {
    /// Name
    name: String,
    /// Image of the container
    #[arg(long)]
    image: Option<String>,
    /// The cron job to run now
    #[arg(long, value_name = "cronjob/NAME", conflicts_with_all = ["image", "command"])]
    from: Option<String>,
    /// Command to run instead of the image's own
    #[arg(last = true)]
    command: Vec<String>,
}

/// Flags of cron jobs.
#[derive(Debug, Args)]
pub(super) struct CronJobArgs {
    /// Name
    name: String,
    /// Image of the container
    #[arg(long)]
    image: String,
    /// Times to run it, such as `0 3 * * *`
    #[arg(long)]
    schedule: String,
    /// Restart of failed containers: `OnFailure` or `Never`
    #[arg(long, value_name = "WHEN", default_value = "OnFailure")]
    restart: String,
    /// Command to run instead of the image's own
    #[arg(last = true)]
    command: Vec<String>,
}

/// Returns the name that `kubectl` gives to the container of an image: `hello` for `example.com/hello:1`.
fn name_of(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or(image);
    let name = name.split([':', '@']).next().unwrap_or(name).to_lowercase();
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    name.trim_matches('-').to_owned()
}

/// Returns a container. Without a command, the image's own runs.
fn container(name: &str, image: &str, command: &[String]) -> Value {
    let mut container = json!({"name": name, "image": image});
    if !command.is_empty() {
        container["command"] = json!(command);
    }
    container
}

impl DeploymentArgs {
    pub(super) fn object(&self) -> Result<Value, Failure> {
        if self.image.len() > 1 && !self.command.is_empty() {
            return Err(Failure::usage("cannot specify multiple --image options and command"));
        }
        let labels = json!({"app": self.name});
        let one = |(position, image): (usize, &String)| {
            let is_repeated = self.image[..position]
                .iter()
                .any(|other| name_of(other) == name_of(image));
            let name = if is_repeated {
                format!("{}-{position}", name_of(image))
            } else {
                name_of(image)
            };
            let mut container = container(&name, image, &self.command);
            if let Some(port) = self.port.filter(|_| position == 0) {
                container["ports"] = json!([{"containerPort": port}]);
            }
            container
        };
        let containers: Vec<Value> = self.image.iter().enumerate().map(one).collect();
        Ok(json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": self.name, "labels": labels},
            "spec": {
                "replicas": self.replicas,
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}},
            },
        }))
    }
}

impl JobArgs {
    pub(super) async fn object(&self, session: &Session) -> Result<Value> {
        let job = |metadata: Value, spec: Value| json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec});
        let Some(from) = &self.from else {
            let Some(image) = &self.image else {
                return Err(Failure::usage("either --image or --from must be specified").into());
            };
            let containers = [container(&self.name, image, &self.command)];
            let spec = json!({"template": {"spec": {"containers": containers, "restartPolicy": "Never"}}});
            return Ok(job(json!({"name": self.name}), spec));
        };
        let discovery = session.discovery().await?;
        let (resource, name) = discovery.one(std::slice::from_ref(from))?;
        if resource.kind != "CronJob" {
            return Err(Failure::usage(format!("{from} is not a cron job"))
                .help("write --from cronjob/NAME")
                .into());
        }
        let source = session
            .resources()
            .get(&reference(&resource, &session.namespace, &name))
            .await?;
        let template = source.value().pointer("/spec/jobTemplate").cloned().unwrap_or_default();
        let owner = json!({
            "apiVersion": "batch/v1", "kind": "CronJob", "name": name, "uid": source.uid(), "controller": true,
        });
        let mut metadata = json!({"name": self.name, "ownerReferences": [owner]});
        for field in ["labels", "annotations"] {
            if let Some(values) = template.pointer(&format!("/metadata/{field}")) {
                metadata[field] = values.clone();
            }
        }
        metadata["annotations"]["cronjob.kubernetes.io/instantiate"] = json!("manual");
        Ok(job(metadata, template.get("spec").cloned().unwrap_or_default()))
    }
}

impl CronJobArgs {
    pub(super) fn object(&self) -> Value {
        let containers = [container(&self.name, &self.image, &self.command)];
        let pod = json!({"spec": {"containers": containers, "restartPolicy": self.restart}});
        json!({
            "apiVersion": "batch/v1",
            "kind": "CronJob",
            "metadata": {"name": self.name},
            "spec": {
                "schedule": self.schedule,
                "jobTemplate": {"metadata": {"name": self.name}, "spec": {"template": pod}},
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_have_the_names_of_their_images() {
        for (image, name) in [
            ("hello", "hello"),
            ("example.com:5000/shop/My_App:1.2", "my-app"),
            ("nginx@sha256:0123", "nginx"),
        ] {
            assert_eq!(name_of(image), name, "{image}");
        }
    }
}
