//! Limits the Secrets that a pod may use to those that its service account lists, if the account asks for it with the
//! annotation `kubernetes.io/enforce-mountable-secrets`.

use std::collections::BTreeSet;

use trireme_kinds::kind::metadata_of;
use trireme_proto::api::core::v1::{
    EnvFromSource, EnvVar, EphemeralContainer, LocalObjectReference, PodSpec, ServiceAccount,
};

use super::PodAccount;

/// Annotation of service accounts that asks for the limit.
const ENFORCED: &str = "kubernetes.io/enforce-mountable-secrets";
/// Values of the annotation that mean "yes".
const YES: [&str; 6] = ["1", "t", "T", "true", "TRUE", "True"];

/// Returns the Secrets that pods of an account may use; `None` if they may use all.
pub(super) fn of_account(account: &ServiceAccount) -> Option<BTreeSet<String>> {
    let enforced = metadata_of(account).annotations.get(ENFORCED);
    let is_enforced = enforced.is_some_and(|value| YES.contains(&value.as_str()));
    let names = account.secrets.iter().map(|secret| secret.name.clone());
    is_enforced.then(|| names.collect())
}

/// Checks a new pod of the account `name`.
///
/// # Errors
/// The reason why the pod is refused.
pub(super) fn check(account: &PodAccount, name: &str, spec: &PodSpec) -> Result<(), String> {
    let Some(allowed) = &account.mountable_secrets else {
        return Ok(());
    };
    for volume in &spec.volumes {
        let source = volume.volume_source.as_ref().and_then(|source| source.secret.as_ref());
        if let Some(secret) = source.filter(|source| !allowed.contains(&source.secret_name)) {
            let secret = &secret.secret_name;
            return Err(format!("volume with secret.secretName={secret:?} {}", not_listed(name)));
        }
    }
    for (kind, containers) in [
        ("init container", &spec.init_containers),
        ("container", &spec.containers),
    ] {
        for container in containers {
            check_environment(allowed, &container.env, &container.env_from)
                .map_err(|what| format!("{kind} {} with {what} {}", container.name, not_listed(name)))?;
        }
    }
    let listed: BTreeSet<&String> = account.image_pull_secrets.iter().collect();
    for (index, secret) in spec.image_pull_secrets.iter().enumerate() {
        if !listed.contains(&secret.name) {
            return Err(format!(
                "imagePullSecrets[{index}].name={:?} is not allowed because service account {name} does not reference that \
                 imagePullSecret",
                secret.name
            ));
        }
    }
    Ok(())
}

/// Checks the ephemeral containers of a pod of the account `name`.
///
/// # Errors
/// The reason why they are refused.
pub(super) fn check_ephemeral(
    account: &PodAccount,
    name: &str,
    containers: &[EphemeralContainer],
) -> Result<(), String> {
    let Some(allowed) = &account.mountable_secrets else {
        return Ok(());
    };
    for common in containers
        .iter()
        .filter_map(|container| container.ephemeral_container_common.as_ref())
    {
        check_environment(allowed, &common.env, &common.env_from)
            .map_err(|what| format!("ephemeral container {} with {what} {}", common.name, not_listed(name)))?;
    }
    Ok(())
}

/// Returns an error that describes the first variable from a Secret that is not allowed.
fn check_environment(allowed: &BTreeSet<String>, env: &[EnvVar], sources: &[EnvFromSource]) -> Result<(), String> {
    let other = |reference: Option<&LocalObjectReference>| {
        let name = reference.map_or("", |reference| &reference.name);
        (!allowed.contains(name)).then(|| name.to_owned())
    };
    for variable in env {
        let source = variable
            .value_from
            .as_ref()
            .and_then(|source| source.secret_key_ref.as_ref());
        if let Some(secret) = source.and_then(|source| other(source.local_object_reference.as_ref())) {
            return Err(format!(
                "envVar {} referencing secret.secretName={secret:?}",
                variable.name
            ));
        }
    }
    for source in sources.iter().filter_map(|source| source.secret_ref.as_ref()) {
        if let Some(secret) = other(source.local_object_reference.as_ref()) {
            return Err(format!("envFrom referencing secret.secretName={secret:?}"));
        }
    }
    Ok(())
}

fn not_listed(account: &str) -> String {
    format!("is not allowed because service account {account} does not reference that secret")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_kinds::kind::Kind;
    use trireme_proto::json::decode_value;

    use super::*;

    fn from_json<K: Kind>(value: &Value) -> K {
        decode_value(value).expect("an object").value
    }

    fn account(enforced: &str) -> PodAccount {
        PodAccount::of(&from_json(&json!({
            "apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"name": "robot", "annotations": {ENFORCED: enforced}},
            "secrets": [{"name": "own"}], "imagePullSecrets": [{"name": "registry"}],
        })))
    }

    fn refusal(enforced: &str, spec: &Value) -> Option<String> {
        let pod: trireme_proto::api::core::v1::Pod =
            from_json(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec}));
        let (spec, account) = (pod.spec.expect("a spec"), account(enforced));
        let checked = check(&account, "robot", &spec);
        checked
            .and_then(|()| check_ephemeral(&account, "robot", &spec.ephemeral_containers))
            .err()
    }

    #[test]
    fn only_listed_secrets_are_allowed_if_the_account_says_so() {
        let from_key = |secret: &str| json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": secret, "key": "k"}}});
        for (used, why) in [
            (
                json!({"volumes": [{"name": "v", "secret": {"secretName": "other"}}]}),
                "volume with secret.secretName=\"other\"",
            ),
            (
                json!({"initContainers": [{"name": "i", "env": [from_key("other")]}]}),
                "init container i with envVar A referencing secret.secretName=\"other\"",
            ),
            (
                json!({"containers": [{"name": "c", "envFrom": [{"secretRef": {"name": "other"}}]}]}),
                "container c with envFrom referencing secret.secretName=\"other\"",
            ),
            (
                json!({"imagePullSecrets": [{"name": "own"}]}),
                "imagePullSecrets[0].name=\"own\"",
            ),
            (
                json!({"ephemeralContainers": [{"name": "e", "env": [from_key("other")]}]}),
                "ephemeral container e with envVar A",
            ),
        ] {
            let message = refusal("true", &used).expect("refused");
            assert!(message.starts_with(why), "{message}");
            assert!(message.contains("is not allowed because service account robot does not reference that"));
            assert_eq!(refusal("false", &used), None);
        }
        let listed = json!({
            "volumes": [{"name": "v", "secret": {"secretName": "own"}}], "imagePullSecrets": [{"name": "registry"}],
            "containers": [{"name": "c", "env": [from_key("own"), {"name": "B", "value": "b"}]}],
        });
        assert_eq!(refusal("true", &listed), None);
    }
}
