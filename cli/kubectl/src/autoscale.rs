//! `autoscale` command: creates a horizontal pod autoscaler for an object.

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::resolve::api_version;
use trireme_cli_runtime::selected::{Selected, SelectedArgs};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::DryRun;
use trireme_cli_runtime::written::WrittenArgs;

use crate::create::make;

/// Flags of `autoscale`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme autoscale deploy/hello --min 2 --max 10 --cpu 80%
  trireme autoscale deploy/hello --max 5 --memory 500Mi")]
pub struct AutoscaleArgs {
    /// TYPE NAME, or TYPE/NAME
    resources: Vec<String>,
    #[command(flatten)]
    selected: SelectedArgs,
    /// Smallest number of pods; if it is not positive, the server chooses it
    #[arg(long, value_name = "PODS", default_value_t = -1, allow_negative_numbers = true, hide_default_value = true)]
    min: i32,
    /// Largest number of pods
    #[arg(long, value_name = "PODS", allow_negative_numbers = true)]
    max: i32,
    /// CPU that a pod should use: of its request, such as `80%`, or an amount, such as `500m`
    #[arg(long, value_name = "TARGET")]
    cpu: Option<String>,
    /// Memory that a pod should use, such as `70%` or `500Mi`
    #[arg(long, value_name = "TARGET")]
    memory: Option<String>,
    /// The same as `--cpu` with a percent sign
    #[arg(
        long,
        value_name = "PERCENT",
        hide = true,
        conflicts_with = "cpu",
        allow_negative_numbers = true
    )]
    cpu_percent: Option<i32>,
    /// Name of the autoscaler (default: that of the object)
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    written: WrittenArgs,
}

/// Runs `trireme autoscale`.
pub async fn run(args: AutoscaleArgs, session: &Session) -> Result<()> {
    let (min, max) = (args.min, args.max);
    if max < 1 {
        let message = format!("--max=MAXPODS is required and must be at least 1, max: {max}");
        return Err(Failure::usage(message).into());
    }
    if max < min {
        let message = format!("--max=MAXPODS must be larger or equal to --min=MINPODS, max: {max}, min: {min}");
        return Err(Failure::usage(message).into());
    }
    let discovery = session.discovery().await?;
    let mut written = args.written.report();
    let mut outcomes = Outcomes::default();
    let selected = args
        .selected
        .find_some(&args.resources, &discovery, session, "autoscale")
        .await?;
    let done = match args.written.write.dry_run {
        DryRun::Client => "created",
        DryRun::None | DryRun::Server => "autoscaled",
    };
    for Selected { resource, place } in selected {
        let scaled = async {
            if !resource.subresources.iter().any(|s| s == "scale") {
                let failure = Failure::usage(format!("{} have no replicas to scale", resource.plural));
                return Err(failure.help("name a deployment or a stateful set").into());
            }
            let object = session.resources().get(&place).await?;
            let target = json!({"apiVersion": api_version(&resource), "kind": resource.kind, "name": object.name()});
            let autoscaler = autoscaler(&object, &target, &args)?;
            make(autoscaler, &args.written.write, &discovery, session).await
        };
        if let Some(object) = outcomes.note(scaled.await)? {
            written.add(object, done)?;
        }
    }
    written.finish(outcomes)
}

fn metric(resource: &str, target: &str) -> Result<Value, Failure> {
    let target = match target.strip_suffix('%').map(str::parse::<u32>) {
        Some(Ok(percent)) => json!({"type": "Utilization", "averageUtilization": percent}),
        Some(Err(_)) => return Err(Failure::usage(format!("{target:?} is not a number of percent"))),
        None => json!({"type": "AverageValue", "averageValue": target}),
    };
    Ok(json!({"type": "Resource", "resource": {"name": resource, "target": target}}))
}

fn autoscaler(object: &Object, target: &Value, args: &AutoscaleArgs) -> Result<Object, Failure> {
    let percent = args
        .cpu_percent
        .filter(|percent| *percent >= 0)
        .map(|percent| format!("{percent}%"));
    let targets = [
        ("cpu", args.cpu.as_ref().or(percent.as_ref())),
        ("memory", args.memory.as_ref()),
    ];
    let targets = targets
        .iter()
        .filter_map(|(resource, target)| Some(metric(resource, target.as_deref()?)));
    let metrics = targets.collect::<Result<Vec<_>, _>>()?;
    let mut spec = json!({"scaleTargetRef": target, "maxReplicas": args.max});
    if args.min > 0 {
        spec["minReplicas"] = Value::from(args.min);
    }
    // Without metrics the server takes 80 % of the requested CPU.
    if !metrics.is_empty() {
        spec["metrics"] = Value::Array(metrics);
    }
    let name = args.name.as_deref().unwrap_or(object.name());
    let autoscaler = json!({
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": name, "namespace": object.namespace()},
        "spec": spec,
    });
    Object::new(autoscaler).map_err(|error| Failure::usage(error.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_target_is_a_share_or_an_amount() {
        let target = |text: &str| metric("cpu", text).map(|metric| metric["resource"]["target"].clone());
        assert_eq!(
            target("80%").unwrap(),
            json!({"type": "Utilization", "averageUtilization": 80})
        );
        assert_eq!(
            target("500m").unwrap(),
            json!({"type": "AverageValue", "averageValue": "500m"})
        );
        assert!(target("x%").is_err());
    }
}
