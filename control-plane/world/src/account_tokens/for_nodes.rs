//! Tokens that a node may have: those of the pods that it runs, for the recipients that the pods' volumes name. A node that was
//! taken over cannot use the pods' accounts at other services.

use trireme_kinds::{
    facts::{pods, storage},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{core::v1::Pod, storage::v1::CsiDriver};

use crate::World;

/// Request of a node for a token of a pod.
#[derive(Debug, Clone, Copy)]
pub struct NodeRequest<'a> {
    /// The node.
    pub node: &'a str,
    /// The pod.
    pub pod: &'a ObjectKey,
    /// Uid of the pod.
    pub uid: &'a str,
    /// Wanted recipients; none for the API server.
    pub audiences: &'a [String],
    /// Name of this cluster in tokens.
    pub issuer: &'a str,
}

/// Reason why a node does not get a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeTokenError {
    /// The pod is on another node, or another pod has its name.
    #[error("node {node:?} does not run the pod {pod} with the uid {uid}")]
    OtherPod {
        /// The node.
        node: String,
        /// The pod.
        pod: ObjectKey,
        /// The uid in the request.
        uid: String,
    },
    /// The token would be for several recipients.
    #[error("node may only request 0 or 1 audiences")]
    SeveralAudiences,
    /// No volume of the pod needs a token for the recipient.
    #[error("audience {0:?} not found in pod spec volume")]
    Audience(String),
}

impl NodeRequest<'_> {
    /// Returns the account whose token the node may have.
    pub fn account(&self, world: &World) -> Result<ObjectKey, NodeTokenError> {
        let is_own = |pod: &&Pod| pods::spec(pod).node_name == self.node && metadata_of(*pod).uid == self.uid;
        let pod = world.get::<Pod>(self.pod).filter(is_own);
        let pod = pod.ok_or_else(|| NodeTokenError::OtherPod {
            node: self.node.to_owned(),
            pod: self.pod.clone(),
            uid: self.uid.to_owned(),
        })?;
        let audience = match self.audiences {
            [] => "",
            [audience] => audience,
            _ => return Err(NodeTokenError::SeveralAudiences),
        };
        if !self.is_wanted(world, pod, audience) {
            return Err(NodeTokenError::Audience(audience.to_owned()));
        }
        let account = pods::spec(pod).service_account_name.as_str();
        Ok(ObjectKey::new(self.pod.namespace.as_str(), account))
    }

    /// Returns true if a volume of the pod contains a token for the recipient, or its driver needs one.
    fn is_wanted(&self, world: &World, pod: &Pod, audience: &str) -> bool {
        // The API server has two names.
        let is_server = |name: &str| name.is_empty() || name == self.issuer;
        let is_same = |wanted: &str| wanted == audience || (is_server(wanted) && is_server(audience));
        let volumes = pods::spec(pod).volumes.iter();
        let projected = volumes.filter_map(|volume| volume.volume_source.as_ref()?.projected.as_ref());
        let mut tokens = projected
            .flat_map(|projected| &projected.sources)
            .filter_map(|source| source.service_account_token.as_ref());
        if tokens.any(|token| is_same(&token.audience)) {
            return true;
        }
        let of_claims = world.volumes_of_pod(pod).filter_map(storage::csi_source);
        let of_claims = of_claims.map(|source| source.driver.as_str());
        let mut drivers = storage::inline_drivers(pod).chain(of_claims);
        drivers.any(|driver| {
            let driver: Option<&CsiDriver> = world.get(&ObjectKey::new("", driver));
            let spec = driver.and_then(|driver| driver.spec.as_ref());
            spec.is_some_and(|spec| spec.token_requests.iter().any(|request| is_same(&request.audience)))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};
    use trireme_kinds::object::Object;
    use trireme_proto::json::decode_value;

    use super::*;
    use crate::Mutation;

    const ISSUER: &str = "https://cluster";

    fn world(volumes: &Value) -> World {
        let pod = json!({
            "metadata": {"namespace": "shop", "name": "web", "uid": "1"},
            "spec": {"nodeName": "n1", "serviceAccountName": "robot", "containers": [], "volumes": volumes},
        });
        let pod: Pod = decode_value(&pod).expect("a pod").value;
        let driver = json!({"metadata": {"name": "vault"}, "spec": {"tokenRequests": [{"audience": "safe"}]}});
        let driver: CsiDriver = decode_value(&driver).expect("a driver").value;
        let mut world = World::new();
        let objects: [Arc<dyn Object>; 2] = [Arc::new(pod), Arc::new(driver)];
        for (revision, object) in (1..).zip(objects) {
            world.apply(Mutation::Put(object), revision);
        }
        world
    }

    #[test]
    fn a_node_gets_the_tokens_that_volumes_need() {
        let token = |audience: &str| json!({"serviceAccountToken": {"path": "token", "audience": audience}});
        let projected = |audience: &str| json!([{"name": "a", "projected": {"sources": [token(audience)]}}]);
        let driver = json!([{"name": "a", "csi": {"driver": "vault"}}]);
        let wrong = |audience: &str| Some(NodeTokenError::Audience(audience.to_owned()));
        for (volumes, audiences, expected) in [
            (projected(""), &[][..], None),
            (projected(""), &[ISSUER], None),
            (projected(ISSUER), &[], None),
            (projected(""), &["bank"], wrong("bank")),
            (projected("bank"), &["bank"], None),
            (projected("bank"), &[], wrong("")),
            (driver.clone(), &["safe"], None),
            (driver, &["bank"], wrong("bank")),
            (json!([]), &[], wrong("")),
            (projected("a"), &["a", "b"], Some(NodeTokenError::SeveralAudiences)),
        ] {
            let audiences: Vec<String> = audiences.iter().map(|name| (*name).to_owned()).collect();
            let pod = ObjectKey::new("shop", "web");
            let request = NodeRequest {
                node: "n1",
                pod: &pod,
                uid: "1",
                audiences: &audiences,
                issuer: ISSUER,
            };
            let found = request.account(&world(&volumes));
            assert_eq!(found.as_ref().err(), expected.as_ref(), "{volumes} {audiences:?}");
            if let Ok(account) = found {
                assert_eq!(account, ObjectKey::new("shop", "robot"));
            }
        }
    }

    #[test]
    fn a_node_gets_no_tokens_of_other_pods() {
        let world = world(&json!([{"name": "a", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}]));
        for (node, name, uid, is_own) in [
            ("n1", "web", "1", true),
            ("n2", "web", "1", false),
            ("n1", "other", "1", false),
            ("n1", "web", "2", false),
        ] {
            let pod = ObjectKey::new("shop", name);
            let request = NodeRequest {
                node,
                pod: &pod,
                uid,
                audiences: &[],
                issuer: ISSUER,
            };
            assert_eq!(request.account(&world).is_ok(), is_own, "{node} {name} {uid}");
        }
    }
}
