//! Tests the permissions for the status of device claims.

use serde_json::json;

use super::{
    attackers::{Caller, create_default_roles},
    signers::grant,
    *,
};

const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";

#[tokio::test]
async fn only_schedulers_allocate_and_only_drivers_describe_devices() {
    let server = TestServer::start().await;
    create_default_roles(&server).await;
    let rule = |part: &str, verb: &str, names: &[&str]| {
        let resource = format!("resourceclaims/{part}");
        json!({"apiGroups": ["resource.k8s.io"], "resources": [resource], "verbs": [verb], "resourceNames": names})
    };
    for (user, verb) in [("driver", "arbitrary-node:patch"), ("remote", "associated-node:patch")] {
        grant(
            &server,
            user,
            &json!([rule("status", "patch", &[]), rule("driver", verb, &["a.io"])]),
        )
        .await;
    }
    grant(
        &server,
        "scheduler",
        &json!([rule("status", "patch", &[]), rule("binding", "patch", &[])]),
    )
    .await;
    let requests = json!([{"name": "r", "exactly": {"deviceClassName": "gpu"}}]);
    let claim = json!({"metadata": {"name": "c"}, "spec": {"devices": {"requests": requests}}});
    let (code, answer) = Caller::certified(Profile::admin())
        .ask(&server, &format!("POST {CLAIMS}"), &claim)
        .await;
    assert_eq!(code, 201, "{answer}");
    let allocated = |is_admin: bool| {
        let result = json!({"request": "r", "driver": "a.io", "pool": "p", "device": "d", "adminAccess": is_admin});
        json!({"allocation": {"devices": {"results": [result]}}})
    };
    let described = |driver: &str| json!({"devices": [{"driver": driver, "pool": "p", "device": "d"}]});
    for (user, status, expected) in [
        ("driver", allocated(false), 403),
        ("scheduler", allocated(true), 403),
        ("scheduler", allocated(false), 200),
        ("scheduler", described("a.io"), 403),
        ("remote", described("a.io"), 403),
        ("driver", described("b.io"), 403),
        ("driver", described("a.io"), 200),
        ("scheduler", json!({"devices": null}), 403),
        ("scheduler", json!({"allocation": null, "devices": null}), 200),
    ] {
        let (path, patch) = (format!("PATCH {CLAIMS}/c/status"), json!({"status": status}));
        let (code, answer) = Caller::person(user).ask(&server, &path, &patch).await;
        assert_eq!(code, expected, "{user}, {patch}: {answer}");
    }
}
