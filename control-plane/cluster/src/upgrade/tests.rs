//! Tests of the decisions of an upgrade, on a cluster of three servers and three nodes. Server 1 leads.

use std::{collections::BTreeMap, time::Duration};

use trireme_base::limits;
use trireme_engine::local::LocalKv;
use trireme_kv::Consistency;
use trireme_proto::v1::{ProgramOrder, ProgramReport, ProgramStatus, Release, Upgrade, UpgradeHeader};
use trireme_store::Member;

use super::{
    checks,
    driver::advanced,
    plan::{self, Step},
    record::Record,
    survey::{Survey, SurveyedServer, listed},
};
use crate::nodes::sessions::NodeSessions;

const INDEX: u64 = 50_000;

fn release(number: u32) -> Release {
    Release::from_line(&format!("0.{number}.0 {} {number} x86_64", (number - 1).max(1))).unwrap()
}

fn program(number: u32) -> ProgramStatus {
    ProgramStatus {
        release: Some(release(number)),
        sha256: format!("sha-{number}"),
        can_switch: true,
        ..ProgramStatus::default()
    }
}

fn cluster(number: u32) -> Survey {
    let server = |id: u64| SurveyedServer {
        member: Member {
            id,
            name: format!("s{id}"),
            api_address: String::new(),
            peer_address: String::new(),
            voter: true,
        },
        report: Ok(ProgramReport {
            program: Some(program(number)),
            state_hashes: BTreeMap::from([(INDEX, "same".into())]),
            free_bytes: limits::UPGRADE_SPARE_BYTES + 100,
            nodes: BTreeMap::from([(format!("n{id}"), program(number))]),
            ..ProgramReport::default()
        }),
        clock_offset_ms: 0,
    };
    Survey {
        own_id: 1,
        cluster_version: 1,
        servers: (1..=3).map(server).collect(),
        nodes: (1..=3).map(|id| format!("n{id}")).collect(),
    }
}

fn report(survey: &mut Survey, id: u64) -> &mut ProgramReport {
    survey.servers[id as usize - 1].report.as_mut().unwrap()
}

fn upgrade_to(number: u32) -> Upgrade {
    Upgrade {
        cluster_id: "c".to_owned(),
        order: Some(ProgramOrder {
            upgrade: "u".to_owned(),
            sha256: program(number).sha256,
            ready_timeout_seconds: 60,
        }),
        release: Some(release(number)),
        batch: 2,
        ..Upgrade::default()
    }
}

fn header() -> UpgradeHeader {
    UpgradeHeader {
        size_bytes: 100,
        architecture: "x86_64".to_owned(),
        batch: limits::UPGRADE_BATCH_MAX,
        ready_timeout_seconds: limits::UPGRADE_READY_TIMEOUT_MAX_SECONDS,
        ..UpgradeHeader::default()
    }
}

/// Runs an upgrade whose orders are followed as soon as the leader waits. Returns its steps. The leader hands over its role
/// after it has given itself the order.
fn steps(mut survey: Survey, number: u32) -> Vec<String> {
    let (mut upgrade, mut steps) = (upgrade_to(number), Vec::new());
    for _ in 0..30 {
        let step = plan::next(&upgrade, &survey, limits::UPGRADE_ABSENT_NODES_WAIT);
        match &step {
            Step::Wait(_) if upgrade.server > 0 => report(&mut survey, upgrade.server).program = Some(program(number)),
            Step::Wait(_) => {
                for name in &upgrade.nodes {
                    let nodes = &mut report(&mut survey, name[1..].parse().unwrap()).nodes;
                    nodes.insert(name.clone(), program(number));
                }
            }
            Step::HandOver(id) => {
                survey.own_id = *id;
                steps.push(format!("s{id} leads"));
            }
            Step::Server(_, name) => steps.push(name.clone()),
            Step::Nodes(names, _) => steps.push(names.join("+")),
            Step::Done(result) | Step::Fail(result) => return [steps, vec![result.clone()]].concat(),
        }
        upgrade = advanced(&upgrade, step);
    }
    panic!("no end after {steps:?}");
}

#[test]
fn followers_go_first_and_agents_are_never_newer() {
    let done = "3 of 3 servers and 3 of 3 nodes run trireme 0.2.0";
    assert_eq!(
        steps(cluster(1), 2),
        ["s2", "s3", "s1", "s3 leads", "n1+n2", "n3", done]
    );
    assert_eq!(steps(cluster(2), 1)[..6], ["n1+n2", "n3", "s2", "s3", "s1", "s3 leads"]);
    assert_eq!(steps(cluster(2), 2), [done]);
}

#[test]
fn nodes_that_are_down_or_have_another_processor_are_left_out() {
    let mut survey = cluster(2);
    report(&mut survey, 2).nodes.clear();
    let mut other = program(1);
    other.release.as_mut().unwrap().architecture = "aarch64".to_owned();
    report(&mut survey, 3).nodes.insert("n3".to_owned(), other);
    let early = plan::next(&upgrade_to(2), &survey, Duration::ZERO);
    assert_eq!(early, Step::Wait("the agents of n2 are not connected".to_owned()));
    let result = steps(survey, 2).join(";");
    for part in ["1 of 3 nodes", "n2 (not connected", "n3 (cannot run"] {
        assert!(result.contains(part), "{result}");
    }
}

#[test]
fn no_server_restarts_while_another_is_not_well() {
    let check = |why: &str, change: fn(&mut Survey)| {
        let mut survey = cluster(1);
        change(&mut survey);
        let patience = Duration::from_secs(2 * 60) + limits::UPGRADE_STEP_GRACE;
        let step = plan::next(&upgrade_to(2), &survey, patience);
        assert!(matches!(&step, Step::Wait(said) if said.contains(why)), "{step:?}");
        let step = plan::next(&upgrade_to(2), &survey, patience + Duration::from_secs(1));
        assert!(matches!(&step, Step::Fail(said) if said.contains(why)), "{step:?}");
        assert!(checks::of_cluster(&survey, &header())[0].contains(why));
        assert!(checks::of_finalize(&survey, 2)[0].contains(why));
    };
    check("s3 does not respond", |survey| {
        survey.servers[2].report = Err("gone".into());
    });
    check("s3 is still joining", |survey| survey.servers[2].member.voter = false);
    check("s2 is not ready", |survey| {
        report(survey, 2).not_ready = "no leader".into();
    });
    check("s2 tries a new program", |survey| {
        report(survey, 2).program.as_mut().unwrap().on_trial = true;
    });
    check("s2 has another state", |survey| {
        report(survey, 2).state_hashes.insert(INDEX, "other".into());
    });
    check("s2 has not caught up", |survey| {
        let later = INDEX + limits::CATCHING_UP_ENTRIES + 1;
        report(survey, 1).state_hashes.insert(later, "later".into());
    });
}

#[test]
fn a_failure_stops_only_its_own_upgrade() {
    for (failed_upgrade, stops) in [("u", true), ("earlier", false)] {
        let mut survey = cluster(1);
        report(&mut survey, 2).program = Some(ProgramStatus {
            failed_upgrade: failed_upgrade.to_owned(),
            failure: "it crashed".to_owned(),
            ..program(1)
        });
        let stopped = Step::Fail("server s2 stays with trireme 0.1.0: it crashed".to_owned());
        assert_eq!(plan::next(&upgrade_to(2), &survey, Duration::ZERO) == stopped, stops);
    }
}

#[test]
fn each_check_refuses_beyond_its_limit() {
    let problems = |change: fn(&mut Survey, &mut UpgradeHeader)| {
        let (mut survey, mut header) = (cluster(1), header());
        survey.servers[1].clock_offset_ms = -limits::UPGRADE_CLOCK_OFFSET_MAX_MS;
        change(&mut survey, &mut header);
        let all = [checks::of_options(&header), checks::of_cluster(&survey, &header)];
        all.concat().join("\n")
    };
    assert_eq!(problems(|_, _| {}), "");
    assert!(problems(|_, header| header.size_bytes += 1).contains("free some space"));
    assert!(problems(|_, header| header.batch += 1).contains("--batch"));
    assert!(problems(|_, header| header.ready_timeout_seconds += 1).contains("--ready-timeout"));
    assert!(problems(|_, header| header.architecture = "aarch64".into()).contains("use the file for x86_64"));
    assert!(problems(|survey, _| survey.servers[1].clock_offset_ms -= 1).contains("s2 has a clock"));
    assert!(problems(|survey, _| survey.servers.truncate(2)).contains("--allow-outage"));
}

#[test]
fn versions_are_not_skipped() {
    let mut survey = cluster(1);
    assert!(checks::of_release(&survey, &release(2)).is_empty());
    assert!(checks::of_release(&survey, &release(3))[0].contains("one release at a time"));
    assert!(checks::of_finalize(&survey, 2)[0].contains("s1 runs trireme 0.1.0"));
    assert!(checks::of_finalize(&cluster(2), 2).is_empty());
    assert!(checks::of_finalize(&cluster(3), 3)[0].contains("by one at a time"));
    survey.cluster_version = 3;
    assert!(checks::of_release(&survey, &release(2))[0].contains("no way back"));
    assert!(checks::of_release(&survey, &release(4))[0].contains("n1, n2, n3 are too old"));
}

#[test]
fn the_way_back_cuts_no_connected_agent_off() {
    let mut survey = cluster(2);
    assert!(checks::of_release(&survey, &release(1)).is_empty());
    let mut other = program(2);
    other.release.as_mut().unwrap().architecture = "aarch64".to_owned();
    report(&mut survey, 3).nodes.insert("n3".to_owned(), other);
    assert!(checks::of_release(&survey, &release(1))[0].contains("of n3 are too new"));
}

#[test]
fn a_node_that_has_failed_before_is_last() {
    let mut survey = cluster(1);
    report(&mut survey, 1).nodes.get_mut("n1").unwrap().failure = "its disk is full".to_owned();
    assert_eq!(steps(survey, 2)[4..6], ["n2+n3", "n1"]);
}

#[test]
fn the_texts_of_a_node_are_short_and_printable() {
    let (sessions, text) = (NodeSessions::default(), format!("\x1b{}", "ä".repeat(1_000)));
    sessions.open("n", tokio::sync::mpsc::channel(1).0, (0, String::new()));
    let sent = ProgramStatus {
        sha256: text.clone(),
        failure: text,
        ..program(1)
    };
    sessions.set_program("n", sent);
    let expected = ProgramStatus {
        sha256: "ä".repeat((limits::PROGRAM_NAME_MAX_BYTES - 1) / 2),
        failure: "ä".repeat((limits::PROGRAM_FAILURE_MAX_BYTES - 1) / 2),
        ..program(1)
    };
    assert_eq!(sessions.programs()["n"], expected);
}

#[test]
fn long_lists_are_cut() {
    assert!(listed(&["n"; limits::UPGRADE_NAMES_LISTED]).ends_with("n, n"));
    assert!(listed(&["n"; limits::UPGRADE_NAMES_LISTED + 1]).ends_with("n and 1 more"));
}

#[tokio::test]
async fn one_of_two_administrators_wins_and_a_restored_cluster_does_not_go_on() {
    let kv = LocalKv::new();
    let none = Record::read(&kv, "c", Consistency::Linearizable).await.unwrap();
    assert!(none.replace(&kv, &upgrade_to(2), None).await.unwrap());
    assert!(!none.replace(&kv, &upgrade_to(3), None).await.unwrap());
    let stored = Record::read(&kv, "c", Consistency::Linearizable).await.unwrap();
    assert_eq!(stored.running(), Some(&upgrade_to(2)));
    let restored = Record::read(&kv, "other", Consistency::Linearizable).await.unwrap();
    assert_eq!(restored.upgrade, None);
}
