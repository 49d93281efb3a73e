//! Tests each validation rule with one invalid object, and objects that look invalid but are accepted.

use serde_json::{Value, json};

use super::{complaints, invalid::example, pod};

/// A pod with additional fields in its spec.
fn spec(more: Value) -> Value {
    let mut pod = pod(json!({"containers": [{"name": "main", "image": "web:1"}]}));
    json_patch::merge(&mut pod["spec"], &more);
    pod
}

/// A pod with additional fields in its container, and some volumes.
fn container(more: Value) -> Value {
    let mut pod = spec(json!({"volumes": [
        {"name": "files"},
        {"name": "claim", "persistentVolumeClaim": {"claimName": "data"}},
    ]}));
    json_patch::merge(&mut pod["spec"]["containers"][0], &more);
    pod
}

/// A pod with an additional volume.
fn volume(source: Value) -> Value {
    let mut volume = json!({"name": "data"});
    json_patch::merge(&mut volume, &source);
    spec(json!({"volumes": [volume]}))
}

/// A service with additional fields in its spec.
fn service(more: Value) -> Value {
    example("Service", json!({"spec": more}))
}

/// Checks that the first error of each object is about the given field.
fn refused(table: &[(Value, &str)]) {
    let mut wrong = String::new();
    for (object, expected) in table {
        let found = complaints(object);
        if !found.starts_with(expected) {
            wrong.push_str(&format!("expected {expected}\nfound    {found}\n"));
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

fn accepted(table: &[Value]) {
    for object in table {
        assert_eq!(complaints(object), "", "{object}");
    }
}

#[test]
fn metadata_is_refused() {
    refused(&[
        (
            example("ConfigMap", json!({"metadata": {"finalizers": ["hold"]}})),
            "metadata.finalizers[0]: Invalid value: \"hold\": name is neither a standard finalizer name nor",
        ),
        (
            example("Namespace", json!({"spec": {"finalizers": ["hold"]}})),
            "spec.finalizers[0]: Invalid value: \"hold\"",
        ),
        (
            example("StatefulSet", json!({"metadata": {"name": "a.b"}})),
            "metadata.name: Invalid value",
        ),
    ]);
    accepted(&[
        example(
            "ConfigMap",
            json!({"metadata": {"finalizers": ["example.com/hold", "orphan"]}}),
        ),
        example("PodDisruptionBudget", json!({"metadata": {"finalizers": ["hold"]}})),
        example("Service", json!({"metadata": {"name": "1web"}})),
    ]);
}

#[test]
fn security_is_refused() {
    let context = |more: Value| spec(json!({"securityContext": more}));
    let own = |more: Value| container(json!({"securityContext": more}));
    refused(&[
        (
            context(json!({"sysctls": [{"name": "a b", "value": "1"}]})),
            "spec.securityContext.sysctls[0].name: Invalid value: \"a b\": must have at most 253 characters",
        ),
        (
            context(json!({"sysctls": [{"name": "net.a", "value": "1"}, {"name": "net.a", "value": "2"}]})),
            "spec.securityContext.sysctls[1].name: Duplicate value",
        ),
        (
            spec(
                json!({"hostNetwork": true, "securityContext": {"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]}}),
            ),
            "spec.securityContext.sysctls[0].name: Invalid value",
        ),
        (
            context(json!({"supplementalGroups": [-1]})),
            "spec.securityContext.supplementalGroups[0]: Invalid value",
        ),
        (
            context(json!({"fsGroupChangePolicy": "Never"})),
            "spec.securityContext.fsGroupChangePolicy: Unsupported value",
        ),
        (
            context(json!({"seccompProfile": {"type": "Localhost"}})),
            "spec.securityContext.seccompProfile.localhostProfile: Required value",
        ),
        (
            context(json!({"appArmorProfile": {"type": "Mine"}})),
            "spec.securityContext.appArmorProfile.type: Unsupported value",
        ),
        (
            own(json!({"procMount": "Unmasked"})),
            "spec.containers[0].securityContext.procMount: Invalid value",
        ),
        (
            own(json!({"allowPrivilegeEscalation": false, "capabilities": {"add": ["CAP_SYS_ADMIN"]}})),
            "spec.containers[0].securityContext.allowPrivilegeEscalation: Invalid value",
        ),
        (
            spec(json!({"hostUsers": false, "hostPID": true})),
            "spec.hostPID: Forbidden",
        ),
    ]);
    accepted(&[
        context(json!({"sysctls": [{"name": "net/ipv4/conf.eth0", "value": "1"}]})),
        spec(json!({"hostUsers": false, "containers": [
            {"name": "main", "image": "web:1", "securityContext": {"procMount": "Unmasked"}}]})),
    ]);
}

#[test]
fn policies_of_pods_are_refused() {
    refused(&[
        (
            spec(json!({"dnsConfig": {"nameservers": ["1.1.1.1", "1.1.1.2", "1.1.1.3", "1.1.1.4"]}})),
            "spec.dnsConfig.nameservers: Invalid value",
        ),
        (
            spec(json!({"dnsConfig": {"nameservers": ["one"]}})),
            "spec.dnsConfig.nameservers[0]: Invalid value",
        ),
        (
            spec(json!({"dnsConfig": {"options": [{"value": "2"}]}})),
            "spec.dnsConfig.options[0]: Required value",
        ),
        (
            spec(json!({"schedulingGates": [{"name": "a/b"}, {"name": "a/b"}]})),
            "spec.schedulingGates[1]: Duplicate value",
        ),
        (
            spec(json!({"os": {"name": "plan9"}})),
            "spec.os.name: Unsupported value",
        ),
        (
            spec(json!({"hostnameOverride": "a", "setHostnameAsFQDN": true})),
            "spec.hostnameOverride: Forbidden",
        ),
        (
            spec(json!({"resourceClaims": [{"name": "gpu"}]})),
            "spec.resourceClaims[0]: Invalid value",
        ),
        (
            spec(json!({"overhead": {"gpu/a/b": "1"}})),
            "spec.overhead.limits[gpu/a/b]: Invalid value",
        ),
        (
            spec(json!({"resources": {"limits": {"ephemeral-storage": "1"}}})),
            "spec.resources.limits[ephemeral-storage]: Unsupported value",
        ),
        (
            spec(json!({"resources": {"limits": {"cpu": "1"}}, "containers": [
                {"name": "main", "image": "web:1", "resources": {"limits": {"cpu": "2"}, "requests": {"cpu": "1"}}}]})),
            "spec.resources.limits[cpu]: Invalid value",
        ),
        (
            spec(json!({"ephemeralContainers": [{"name": "look", "image": "tools:1"}]})),
            "spec.ephemeralContainers: Forbidden: cannot be set on create",
        ),
        (
            spec(
                json!({"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone",
                "whenUnsatisfiable": "ScheduleAnyway", "minDomains": 2}]}),
            ),
            "spec.topologySpreadConstraints[0].minDomains: Invalid value",
        ),
        (
            spec(
                json!({"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone",
                "whenUnsatisfiable": "ScheduleAnyway", "matchLabelKeys": ["app"]}]}),
            ),
            "spec.topologySpreadConstraints[0].matchLabelKeys: Forbidden",
        ),
        (
            spec(
                json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                {"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "In", "values": ["b c"]}]}]}}}}),
            ),
            "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].values[0]: Invalid value",
        ),
        (
            example(
                "Deployment",
                json!({"spec": {"template": {"metadata": {"annotations": {"controller.kubernetes.io/pod-deletion-cost": "high"}}}}}),
            ),
            "spec.template.metadata.annotations[controller.kubernetes.io/pod-deletion-cost]: Invalid value",
        ),
    ]);
    let template = |more: Value| example("Deployment", json!({"spec": {"template": {"spec": more}}}));
    accepted(&[
        spec(json!({"schedulerName": "My Scheduler"})),
        spec(json!({"dnsConfig": {"searches": [".", "_tcp.shop.", "a_b.example.com"]}})),
        template(json!({"terminationGracePeriodSeconds": -1})),
        template(json!({"containers": [{"name": "main", "image": " web:1"}]})),
        template(json!({"hostNetwork": true, "containers": [
            {"name": "main", "image": "web:1", "ports": [{"containerPort": 80}]}]})),
    ]);
}

#[test]
fn containers_are_refused() {
    refused(&[
        (
            container(json!({"volumeDevices": [{"name": "files", "devicePath": "/dev/a"}]})),
            "spec.containers[0].volumeDevices[0].name: Invalid value",
        ),
        (
            container(
                json!({"volumeMounts": [{"name": "files", "mountPath": "/a", "mountPropagation": "Bidirectional"}]}),
            ),
            "spec.containers[0].volumeMounts[0].mountPropagation: Forbidden",
        ),
        (
            container(json!({"volumeMounts": [{"name": "files", "mountPath": "/a", "recursiveReadOnly": "Enabled"}]})),
            "spec.containers[0].volumeMounts[0].recursiveReadOnly: Forbidden",
        ),
        (
            container(json!({"env": [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.gpu"}}}]})),
            "spec.containers[0].env[0].valueFrom.resourceFieldRef.resource: Unsupported value",
        ),
        (
            container(
                json!({"env": [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "divisor": "1k"}}}]}),
            ),
            "spec.containers[0].env[0].valueFrom.resourceFieldRef.divisor: Invalid value",
        ),
        (
            container(
                json!({"env": [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['a b']"}}}]}),
            ),
            "spec.containers[0].env[0].valueFrom.fieldRef.fieldPath: Invalid value",
        ),
        (
            container(json!({"envFrom": [{"secretRef": {"name": "A_b"}}]})),
            "spec.containers[0].envFrom[0].secretRef.name: Invalid value",
        ),
        (
            container(json!({"resizePolicy": [{"resourceName": "gpu", "restartPolicy": "NotRequired"}]})),
            "spec.containers[0].resizePolicy[0].resourceName: Unsupported value",
        ),
        (
            container(json!({"resources": {"claims": [{"name": "gpu"}]}})),
            "spec.containers[0].resources.claims[0]: Not found",
        ),
        (
            container(json!({"resources": {"limits": {"hugepages-2Mi": "4Mi"}}})),
            "spec.containers[0].resources: Forbidden: HugePages require cpu or memory",
        ),
        (
            container(json!({"resources": {"limits": {"cpu": "1", "example.com/gpu": "500m"}}})),
            "spec.containers[0].resources.limits[example.com/gpu]: Invalid value: \"500m\": must be an integer",
        ),
        (
            container(json!({"readinessProbe": {"exec": {"command": ["a"]}, "terminationGracePeriodSeconds": 1}})),
            "spec.containers[0].readinessProbe.terminationGracePeriodSeconds: Invalid value",
        ),
        (
            container(json!({"livenessProbe": {"exec": {"command": ["a"]}, "tcpSocket": {"port": 80}}})),
            "spec.containers[0].livenessProbe.tcpSocket: Forbidden",
        ),
        (
            container(
                json!({"livenessProbe": {"httpGet": {"port": 80, "httpHeaders": [{"name": "a b", "value": "c"}]}}}),
            ),
            "spec.containers[0].livenessProbe.httpGet.httpHeaders: Invalid value",
        ),
        (
            container(json!({"lifecycle": {"preStop": {"sleep": {"seconds": 31}}}})),
            "spec.containers[0].lifecycle.preStop.sleep: Invalid value",
        ),
        (
            container(json!({"lifecycle": {"stopSignal": "SIGUSR1"}})),
            "spec.containers[0].lifecycle.stopSignal: Forbidden",
        ),
        (
            container(json!({"restartPolicy": "Never", "restartPolicyRules": [{"action": "Restart"}]})),
            "spec.containers[0].restartPolicyRules[0].exitCodes: Required value",
        ),
    ]);
    let restart_all = json!({"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}});
    accepted(&[
        container(json!({"restartPolicy": "Never", "restartPolicyRules": [restart_all]})),
        container(json!({"volumeDevices": [{"name": "claim", "devicePath": "/dev/a"}]})),
        container(json!({"resources": {"limits": {"kubernetes.io/batch-cpu": "500m"}}})),
        container(json!({"resources": {"limits": {"cpu": "1", "hugepages-2Mi": "4Mi"}}})),
        container(json!({"env": [{"name": "A", "valueFrom": {"resourceFieldRef":
            {"resource": "requests.hugepages-2Mi", "divisor": "1Mi"}}}]})),
    ]);
}

#[test]
fn volumes_of_pods_are_refused() {
    let projected = |sources: Value| volume(json!({"projected": {"sources": sources}}));
    refused(&[
        (
            volume(json!({"emptyDir": {}, "secret": {"secretName": "a"}})),
            "spec.volumes[0].secret: Forbidden",
        ),
        (
            volume(json!({"nfs": {"server": "a", "path": "b"}})),
            "spec.volumes[0].nfs.path: Invalid value",
        ),
        (
            volume(json!({"csi": {"driver": "a b"}})),
            "spec.volumes[0].csi.driver: Invalid value",
        ),
        (
            volume(json!({"flexVolume": {"driver": "a/b", "options": {"k8s.io/x": "1"}}})),
            "spec.volumes[0].flexVolume.options[k8s.io/x]: Invalid value",
        ),
        (
            volume(json!({"image": {"pullPolicy": "Always"}})),
            "spec.volumes[0].image.reference: Required value",
        ),
        (
            volume(json!({"ephemeral": {"volumeClaimTemplate": {"metadata": {"name": "a"},
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}}})),
            "spec.volumes[0].ephemeral.volumeClaimTemplate.metadata: Forbidden",
        ),
        (
            volume(json!({"secret": {"secretName": "a", "items": [{"key": "a", "path": "..a"}]}})),
            "spec.volumes[0].secret.items[0].path: Invalid value",
        ),
        (
            volume(json!({"downwardAPI": {"items": [{"path": "a", "fieldRef": {"fieldPath": "status.podIP"}}]}})),
            "spec.volumes[0].downwardAPI.items[0].fieldRef.fieldPath: Unsupported value",
        ),
        (
            volume(json!({"downwardAPI": {"items": [{"path": "a", "resourceFieldRef": {"resource": "limits.cpu"}}]}})),
            "spec.volumes[0].downwardAPI.items[0].resourceFieldRef.containerName: Required value",
        ),
        (
            projected(json!([{"serviceAccountToken": {"path": "token", "expirationSeconds": 5}}])),
            "spec.volumes[0].projected.sources[0].serviceAccountToken.expirationSeconds: Invalid value",
        ),
        (
            projected(json!([{"secret": {"items": []}}])),
            "spec.volumes[0].projected.sources[0].secret.name: Required value",
        ),
        (
            projected(json!([
                {"secret": {"name": "a", "items": [{"key": "a", "path": "a"}]}},
                {"secret": {"name": "b", "items": [{"key": "b", "path": "a"}]}},
            ])),
            "spec.volumes[0].projected.sources[1]: Invalid value: \"a\": conflicting duplicate paths",
        ),
        (
            projected(json!([{"clusterTrustBundle": {"path": "a"}}])),
            "spec.volumes[0].projected.sources[0].clusterTrustBundle: Required value",
        ),
    ]);
}

#[test]
fn services_are_refused() {
    let balancer = |more: Value| {
        let mut service = service(json!({"type": "LoadBalancer"}));
        json_patch::merge(&mut service["spec"], &more);
        service
    };
    refused(&[
        (
            service(json!({"loadBalancerClass": "example.com/a"})),
            "spec.loadBalancerClass: Forbidden: may only be used when `type` is 'LoadBalancer'",
        ),
        (
            service(json!({"allocateLoadBalancerNodePorts": true})),
            "spec.allocateLoadBalancerNodePorts: Forbidden",
        ),
        (
            service(json!({"loadBalancerSourceRanges": ["10.0.0.0/8"]})),
            "spec.LoadBalancerSourceRanges: Forbidden",
        ),
        (
            balancer(json!({"loadBalancerSourceRanges": ["10.0.0.0"]})),
            "spec.LoadBalancerSourceRanges[0]: Invalid value",
        ),
        (
            balancer(json!({"loadBalancerClass": "a b"})),
            "spec.loadBalancerClass: Invalid value",
        ),
        (
            service(json!({"healthCheckNodePort": 30000})),
            "spec.healthCheckNodePort: Invalid value",
        ),
        (
            service(json!({"ipFamilies": ["IPv5"]})),
            "spec.ipFamilies[0]: Unsupported value",
        ),
        (
            service(json!({"ipFamilyPolicy": "Dual"})),
            "spec.ipFamilyPolicy: Unsupported value",
        ),
        (
            service(json!({"clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.2"]})),
            "spec.clusterIPs: Invalid value: [\"10.0.0.2\"]: first value must match",
        ),
        (
            service(json!({"clusterIP": "10.0.0.1", "ipFamilies": ["IPv6"]})),
            "spec.clusterIPs[0]: Invalid value",
        ),
        (
            service(json!({"trafficDistribution": "Near"})),
            "spec.trafficDistribution: Unsupported value",
        ),
        (
            service(json!({"ports": [{"port": 80, "appProtocol": "a b"}]})),
            "spec.ports[0].appProtocol: Invalid value",
        ),
        (
            service(json!({"externalIPs": ["127.0.0.1"]})),
            "spec.externalIPs[0]: Invalid value",
        ),
        (
            example(
                "Service",
                json!({"metadata": {"annotations": {"service.beta.kubernetes.io/load-balancer-source-ranges": "10.0.0.0/8"}}}),
            ),
            "metadata.annotations[service.beta.kubernetes.io/load-balancer-source-ranges]: Forbidden",
        ),
    ]);
    accepted(&[
        balancer(json!({"loadBalancerSourceRanges": [" 10.0.0.0/8 "], "loadBalancerClass": "example.com/a"})),
        service(json!({"clusterIP": "None", "externalIPs": ["10.0.0.1"]})),
        service(
            json!({"type": "ExternalName", "externalName": "example.com", "ports": [{"port": 80, "nodePort": 30000}]}),
        ),
    ]);
}

#[test]
fn bounds_of_namespaces_are_refused() {
    let quota = |more: Value| example("ResourceQuota", json!({"spec": more}));
    let range = |item: Value| example("LimitRange", json!({"spec": {"limits": [item]}}));
    refused(&[
        (
            quota(json!({"hard": {"storage": "1Gi"}})),
            "spec.hard[storage]: Invalid value: \"storage\": must be a standard resource for quota",
        ),
        (
            quota(json!({"hard": {"configmaps": "1"}, "scopes": ["BestEffort"]})),
            "spec.scopes: Invalid value",
        ),
        (
            quota(
                json!({"scopeSelector": {"matchExpressions": [{"scopeName": "BestEffort", "operator": "DoesNotExist"}]}}),
            ),
            "spec.scopeSelector.matchExpressions.operator: Invalid value",
        ),
        (
            quota(json!({"scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In"}]}})),
            "spec.scopeSelector.matchExpressions.values: Required value",
        ),
        (range(json!({"type": "Disk"})), "spec.limits[0].type: Invalid value"),
        (
            range(json!({"type": "PersistentVolumeClaim"})),
            "spec.limits[0].limits: Required value",
        ),
        (
            range(json!({"type": "Container", "max": {"storage": "1"}})),
            "spec.limits[0].max[storage]: Invalid value",
        ),
        (
            range(json!({"type": "Pod", "maxLimitRequestRatio": {"cpu": "500m"}})),
            "spec.limits[0].maxLimitRequestRatio[cpu]: Invalid value",
        ),
        (
            range(
                json!({"type": "Pod", "min": {"cpu": "1"}, "max": {"cpu": "2"}, "maxLimitRequestRatio": {"cpu": "3"}}),
            ),
            "spec.limits[0].maxLimitRequestRatio[cpu]: Invalid value",
        ),
    ]);
    accepted(&[
        quota(json!({"hard": {"count/deployments.apps": "1", "requests.example.com/gpu": "2"}})),
        range(json!({"type": "example.com/Disk", "max": {"storage": "1"}})),
    ]);
}

#[test]
fn other_kinds_are_refused() {
    refused(&[
        (
            example(
                "Secret",
                json!({"type": "kubernetes.io/dockerconfigjson", "stringData": {".dockerconfigjson": "[]"}}),
            ),
            "data[.dockerconfigjson]: Invalid value: \"<secret contents redacted>\"",
        ),
        (
            example(
                "Secret",
                json!({"type": "kubernetes.io/ssh-auth", "stringData": {"ssh-privatekey": ""}}),
            ),
            "data[ssh-privatekey]: Required value",
        ),
        (
            example("Node", json!({"spec": {"podCIDRs": ["10.0.0.0/24", "10.0.1.0/24"]}})),
            "spec.podCIDRs: Invalid value",
        ),
        (
            example("EndpointSlice", json!({"endpoints": [{"addresses": ["0.0.0.0"]}]})),
            "endpoints[0].addresses[0]: Invalid value",
        ),
        (
            example(
                "EndpointSlice",
                json!({"endpoints": [{"addresses": ["10.0.0.1"], "hints": {"forZones": [{"name": "a b"}]}}]}),
            ),
            "endpoints[0].hints.forZones[0].name: Invalid value",
        ),
    ]);
}

#[test]
fn a_selector_may_name_keys_that_must_differ_but_not_those_that_must_match() {
    let apart = |field: &str| {
        let selector = json!({"matchExpressions": [{"key": "tenant", "operator": "Exists"}]});
        let term = json!({"topologyKey": "pool", "labelSelector": selector, field: ["tenant"]});
        spec(json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}))
    };
    accepted(&[apart("mismatchLabelKeys")]);
    refused(&[(
        apart("matchLabelKeys"),
        "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].matchLabelKeys[0]: Invalid value",
    )]);
}
