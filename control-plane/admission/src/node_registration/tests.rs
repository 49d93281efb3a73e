//! Tests ownership of node names, and the fields that an agent may write.

use trireme_proto::api::core::v1::{NodeCondition, Taint};

use super::*;

/// A report, or the stored object of a ready node, from this machine.
fn mk_node(machine: &str, boot: &str, directory: &str) -> Node {
    let info = NodeSystemInfo {
        machine_id: machine.to_owned(),
        boot_id: boot.to_owned(),
        kubelet_version: "v1".to_owned(),
        ..NodeSystemInfo::default()
    };
    let ready = NodeCondition {
        r#type: "Ready".to_owned(),
        status: "True".to_owned(),
        ..NodeCondition::default()
    };
    let mut node = Node {
        status: Some(NodeStatus {
            node_info: Some(info),
            conditions: vec![ready],
            ..NodeStatus::default()
        }),
        ..Node::default()
    };
    let annotations = &mut node.metadata.get_or_insert_default().annotations;
    annotations.insert(DATA_DIRECTORY.to_owned(), directory.to_owned());
    node
}

fn mk_labelled(labels: &[(&str, &str)]) -> Node {
    let labels = labels
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    Node {
        metadata: Some(ObjectMeta {
            labels: labels.collect(),
            ..ObjectMeta::default()
        }),
        ..Node::default()
    }
}

#[test]
fn reserved_labels_are_those_of_administrators() {
    for (key, reserved) in [
        ("team", false),
        ("example.com/pool", false),
        ("kubernetes.io/hostname", false),
        ("kubernetes.io/arch", false),
        ("topology.kubernetes.io/zone", false),
        ("node.kubernetes.io/anything", false),
        ("x.kubelet.kubernetes.io/anything", false),
        ("notkubernetes.io/anything", false),
        ("node-restriction.kubernetes.io/secrets", true),
        ("x.node-restriction.kubernetes.io/secrets", true),
        ("node-role.kubernetes.io/control-plane", true),
        ("kubernetes.io/role", true),
        ("k8s.io/anything", true),
        ("example.k8s.io/anything", true),
    ] {
        assert_eq!(is_reserved(key), reserved, "{key}");
        let mut errors = FieldErrors::default();
        registered("n1", &mk_labelled(&[(key, "x")]), None, &mut errors);
        assert_eq!(errors.is_empty(), !reserved, "{key}");
    }
}

#[test]
fn a_first_report_gives_the_listed_fields_and_no_others() {
    let mut report = mk_labelled(&[("zone", "a"), (HOSTNAME_LABEL, "another")]);
    let meta = report.metadata.get_or_insert_default();
    meta.name = "another".to_owned();
    meta.finalizers = vec!["example.com/hold".to_owned()];
    meta.owner_references = vec![Default::default()];
    meta.annotations.insert("note".to_owned(), "x".to_owned());
    meta.annotations.insert(INSTALLATION.to_owned(), "another".to_owned());
    report.status = mk_node("m", "b", "d").status;
    let spec = report.spec.get_or_insert_default();
    spec.pod_cidr = "10.64.1.0/24".to_owned();
    spec.unschedulable = true;
    spec.taints = vec![Taint {
        time_added: Some(Default::default()),
        ..Taint::default()
    }];
    let mut errors = FieldErrors::default();
    let node = registered("n1", &report, Some("own"), &mut errors);
    assert!(errors.is_empty());
    let mut expected = mk_labelled(&[("zone", "a"), (HOSTNAME_LABEL, "n1")]);
    let meta = expected.metadata.get_or_insert_default();
    meta.name = "n1".to_owned();
    meta.annotations.insert(INSTALLATION.to_owned(), "own".to_owned());
    expected.spec = Some(NodeSpec {
        pod_cidr: "10.64.1.0/24".to_owned(),
        pod_cidrs: vec!["10.64.1.0/24".to_owned()],
        taints: vec![Taint::default()],
        ..NodeSpec::default()
    });
    expected.status = report.status.clone();
    expected.status.get_or_insert_default().conditions.clear();
    assert_eq!(node, expected);
}

#[test]
fn a_later_report_changes_no_label_but_facts_of_the_machine() {
    let mut stored = mk_labelled(&[("zone", "a"), ("kubernetes.io/arch", "amd64"), ("bad key", "x")]);
    let report = mk_labelled(&[
        ("zone", "b"),
        ("new", "x"),
        ("kubernetes.io/arch", "arm64"),
        ("kubernetes.io/os", "not valid!"),
        ("node-restriction.kubernetes.io/secrets", "x"),
        ("another bad key", "x"),
    ]);
    refresh(&mut stored, &report, None);
    let labels = mk_labelled(&[("zone", "a"), ("kubernetes.io/arch", "arm64")]).metadata;
    assert_eq!(stored.metadata, labels);
}

#[test]
fn a_report_names_the_ports_of_the_machine() {
    let report = |ports: &str| {
        let mut node = mk_labelled(&[]);
        let annotations = &mut node.metadata.get_or_insert_default().annotations;
        annotations.insert(HOST_PORTS.to_owned(), ports.to_owned());
        node
    };
    let mut stored = mk_labelled(&[]);
    let many: Vec<String> = (1..=HOST_PORTS_PER_NODE + 1).map(|port| port.to_string()).collect();
    for (given, expected) in [
        ("22,6443", "22,6443"),
        ("", ""),
        ("80,x,70000,22,80", "22,80"),
        (many.join(",").as_str(), &many[..HOST_PORTS_PER_NODE].join(",")),
    ] {
        refresh(&mut stored, &report(given), None);
        assert_eq!(annotation(&stored, HOST_PORTS), Some(expected));
    }
    refresh(&mut stored, &mk_labelled(&[]), None);
    assert_eq!(
        host_ports(&stored).len(),
        HOST_PORTS_PER_NODE,
        "an older agent reports none"
    );
}

#[test]
fn a_node_answers_dns_queries_of_others_as_long_as_its_agent_says_so() {
    let mut report = mk_labelled(&[]);
    let annotations = &mut report.metadata.get_or_insert_default().annotations;
    annotations.insert(ANSWERS_DNS.to_owned(), "true".to_owned());
    let mut stored = registered("n1", &report, None, &mut FieldErrors::default());
    assert!(answers_dns(&stored));
    refresh(&mut stored, &mk_labelled(&[]), None);
    assert!(!answers_dns(&stored));
}

#[test]
fn a_node_stays_reachable_if_a_cloud_leaves_only_external_addresses() {
    let set = |node: &mut Node, kind: &str, address: &str| {
        node.status.get_or_insert_default().addresses = vec![NodeAddress {
            r#type: kind.to_owned(),
            address: address.to_owned(),
        }];
    };
    let mut report = mk_labelled(&[]);
    set(&mut report, "InternalIP", "10.0.0.1");
    let mut stored = registered("n1", &report, None, &mut FieldErrors::default());
    set(&mut stored, "ExternalIP", "192.0.2.1");
    assert_eq!(internal_addresses(&stored), ["10.0.0.1"]);
    set(&mut stored, "InternalIP", "10.0.0.2");
    assert_eq!(internal_addresses(&stored), ["10.0.0.2"]);
}

#[test]
fn a_name_belongs_to_one_installation() {
    let mut owned = mk_node("m", "b", "d");
    let annotations = &mut owned.metadata.get_or_insert_default().annotations;
    annotations.insert(INSTALLATION.to_owned(), "own".to_owned());
    let of_older_version = mk_node("m", "b", "d");
    let made_by_hand = mk_labelled(&[]);
    for (node, installation, acts, joins) in [
        (&owned, Some("own"), true, true),
        (&owned, Some("another"), false, false),
        (&owned, None, false, false),
        (&of_older_version, None, true, false),
        (&of_older_version, Some("another"), true, false),
        (&made_by_hand, Some("own"), true, true),
    ] {
        assert_eq!(belongs_to(node, installation), acts, "{installation:?}");
        assert_eq!(may_join(node, installation), joins, "{installation:?}");
    }
}

#[test]
fn a_copied_data_directory_is_told_from_a_restart() {
    let stored = mk_node("m1", "b1", "8-1");
    for (what, report, elsewhere) in [
        ("an agent that restarted", mk_node("m1", "b1", "8-1"), false),
        ("a machine that rebooted", mk_node("m1", "b2", "9-1"), false),
        ("a copy on the same machine", mk_node("m1", "b1", "8-2"), true),
        ("a copy on another machine", mk_node("m2", "b2", "8-1"), true),
        ("an agent that cannot tell", mk_node("", "b1", ""), false),
    ] {
        assert_eq!(runs_elsewhere(&stored, &report), elsewhere, "{what}");
    }
    let mut silent = stored;
    silent.status.get_or_insert_default().conditions[0].status = "Unknown".to_owned();
    assert!(
        !runs_elsewhere(&silent, &mk_node("m2", "b2", "8-1")),
        "the first is gone"
    );
}

#[test]
fn an_agent_decides_only_its_own_conditions() {
    let condition = |kind: &str, status: &str, reason: &str| NodeCondition {
        r#type: kind.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        ..NodeCondition::default()
    };
    let with = |conditions: Vec<NodeCondition>| Node {
        metadata: Some(ObjectMeta::default()),
        status: Some(NodeStatus {
            conditions,
            ..NodeStatus::default()
        }),
        ..Node::default()
    };
    let mut stored = with(vec![
        condition("MemoryPressure", "False", "old"),
        condition("DiskPressure", "False", "old"),
        condition("Ready", "True", "old"),
    ]);
    let reported = with(vec![
        condition("MemoryPressure", "False", "new"),
        condition("DiskPressure", "True", "new"),
        condition("Ready", "False", "new"),
    ]);
    refresh(&mut stored, &reported, None);
    let conditions = stored.status.unwrap_or_default().conditions;
    let found: Vec<(&str, &str, &str)> = conditions
        .iter()
        .map(|found| (found.r#type.as_str(), found.status.as_str(), found.reason.as_str()))
        .collect();
    let expected = [
        ("MemoryPressure", "False", "old"),
        ("DiskPressure", "True", "new"),
        ("Ready", "True", "old"),
    ];
    assert_eq!(found, expected);
}

#[test]
fn external_addresses_belong_to_administrators() {
    let with_addresses = |internal: &str, external: &str| {
        let addresses = [("InternalIP", internal), ("ExternalIP", external)].map(|(kind, address)| NodeAddress {
            r#type: kind.to_owned(),
            address: address.to_owned(),
        });
        let mut node = mk_node("machine", "boot", "1-1");
        node.status.get_or_insert_default().addresses = addresses.into();
        node
    };
    let mut stored = with_addresses("10.0.0.1", "192.0.2.1");
    refresh(&mut stored, &with_addresses("10.0.0.2", "192.0.2.66"), None);
    let addresses = |node: Node| node.status.unwrap().addresses;
    assert_eq!(addresses(stored), addresses(with_addresses("10.0.0.2", "192.0.2.1")));
}

#[test]
fn a_node_has_a_limited_number_of_addresses() {
    let address = |number: usize| NodeAddress {
        r#type: "InternalIP".to_owned(),
        address: format!("10.0.0.{number}"),
    };
    let reported = Node {
        status: Some(NodeStatus {
            addresses: (0..=ADDRESSES_PER_NODE).map(address).collect(),
            ..NodeStatus::default()
        }),
        ..Node::default()
    };
    let stored = status(&NodeStatus::default(), &reported);
    assert_eq!(stored.addresses.len(), ADDRESSES_PER_NODE);
}

#[test]
fn only_the_first_report_brings_taints_and_only_so_many() {
    let mut report = mk_labelled(&[]);
    for (count, is_accepted) in [(TAINTS_AT_REGISTRATION, true), (TAINTS_AT_REGISTRATION + 1, false)] {
        report.spec.get_or_insert_default().taints = vec![Taint::default(); count];
        let mut errors = FieldErrors::default();
        registered("n1", &report, None, &mut errors);
        assert_eq!(errors.is_empty(), is_accepted, "{count}");
    }
    let mut stored = mk_labelled(&[]);
    refresh(&mut stored, &report, None);
    assert_eq!(stored.spec, None);
}
