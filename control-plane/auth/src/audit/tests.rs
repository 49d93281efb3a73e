//! Tests of the log with real files.

use http::{HeaderValue, Method, Uri};
use trireme_base::limits::AUDIT_TEXT_MAX_BYTES;
use trireme_kinds::Catalogue;
use trireme_policy::audit::AuditStage;
use trireme_proto::v1::ResourceRef;

use super::*;
use crate::{RequestInfo, RequestNotes, Verb};

fn record(log: &AuditLog, path: &str, code: u16) {
    record_with(
        log,
        path,
        code,
        &RequestNotes::new(HeaderValue::from_static("id"), None),
    );
}

fn record_with(log: &AuditLog, path: &str, code: u16, notes: &RequestNotes) {
    let now = log.environment.timestamp();
    log.record(&Served {
        stage: AuditStage::ResponseComplete,
        method: &Method::POST,
        uri: &path.parse::<Uri>().expect("a path"),
        user_agent: None,
        source: [127, 0, 0, 1].into(),
        notes,
        received: now,
        now,
        code,
        reason: "",
        message: "",
    });
}

fn log(directory: &Path) -> Arc<AuditLog> {
    AuditLog::new(directory, AuditPolicy::default(), Environment::system())
}

async fn paths(log: &AuditLog, filter: AuditFilter, limit: usize) -> (Vec<String>, bool) {
    let found = log.read(filter, limit).await.expect("read");
    let path_of = |(_, line): &(i64, Vec<u8>)| {
        let event: serde_json::Value = serde_json::from_slice(line).expect("JSON");
        event["requestURI"].as_str().expect("a path").to_owned()
    };
    (found.records.iter().map(path_of).collect(), found.is_truncated)
}

#[tokio::test]
async fn records_are_found_at_once_and_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let place = directory.path().join("audit");
    let first = log(&place);
    for path in ["/a", "/livez", "/b", "/c"] {
        record(&first, path, 200);
    }
    record(&first, "/livez", 403);
    let everything = || AuditFilter::default();
    let (found, is_truncated) = paths(&first, everything(), 10).await;
    assert_eq!((found.join(" "), is_truncated), ("/a /b /c /livez".to_owned(), false));
    drop(first);
    // A crash left half a line.
    std::fs::write(place.join("audit.log"), {
        let mut text = std::fs::read(place.join("audit.log")).expect("read");
        text.extend(b"{\"kind\":\"Ev");
        text
    })
    .expect("written");
    let second = log(&place);
    record(&second, "/d", 200);
    let (found, is_truncated) = paths(&second, everything(), 2).await;
    assert_eq!((found.join(" "), is_truncated), ("/livez /d".to_owned(), true));
    let refused = AuditFilter {
        is_refused: true,
        ..AuditFilter::default()
    };
    assert_eq!(paths(&second, refused, 10).await.0, ["/livez"]);
    assert_eq!(second.dropped(), 0);
}

#[tokio::test]
async fn files_are_limited_in_number_and_size() {
    use trireme_base::limits::{AUDIT_FILE_MAX_BYTES, AUDIT_FILES_MAX};
    let directory = tempfile::tempdir().expect("a directory");
    let mut files = AuditFiles::new(directory.path());
    let lines = vec![b'\n'; usize::try_from(AUDIT_FILE_MAX_BYTES / 2 + 1).expect("a size")];
    for hour in 0..AUDIT_FILES_MAX + 3 {
        let now = jiff::Timestamp::from_second(i64::try_from(hour).expect("small") * 3_600).expect("a time");
        files.append(&lines, now).expect("written");
    }
    assert_eq!(files.open_all().expect("opened").len(), AUDIT_FILES_MAX + 1);
}

#[tokio::test]
async fn without_room_records_are_dropped_and_counted() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = log(directory.path());
    let path = format!("{}?{}", served::JOIN, "x".repeat(2 * AUDIT_TEXT_MAX_BYTES));
    record(&log, &path, 200);
    let [recorded] = &paths(&log, AuditFilter::default(), 10).await.0[..] else {
        panic!("one record")
    };
    assert!(recorded.ends_with("x...TRUNCATED") && recorded.len() < path.len());
    for _ in 0..=AUDIT_BUFFER_BYTES / AUDIT_TEXT_MAX_BYTES {
        record(&log, &path, 200);
    }
    assert!(log.dropped() > 0);
    // A file where the directory should be.
    std::fs::write(directory.path().join("file"), "").expect("written");
    let blocked = AuditLog::new(
        &directory.path().join("file"),
        AuditPolicy::default(),
        Environment::system(),
    );
    record(&blocked, "/a", 200);
    blocked.flush().await;
    assert_eq!(blocked.dropped(), 1);
}

#[tokio::test]
async fn strangers_cannot_push_other_records_out() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = log(directory.path());
    let path = format!("/{}", "x".repeat(AUDIT_TEXT_MAX_BYTES));
    for _ in 0..2 * AUDIT_STRANGERS_BURST_BYTES / AUDIT_TEXT_MAX_BYTES {
        record(&log, &path, 401);
    }
    let dropped = log.dropped();
    assert!(dropped > 0);
    for _ in 0..100 {
        record(&log, &path, 200);
    }
    assert!(log.dropped() > dropped, "public paths count, too");
    record(&log, served::JOIN, 200);
    assert_eq!(paths(&log, AuditFilter::default(), 1).await.0, [served::JOIN]);

    let mut allowance = Allowance::default();
    assert!(allowance.take(AUDIT_STRANGERS_BURST_BYTES, 10));
    assert!(!allowance.take(1, 9) && !allowance.take(1, 10));
    assert!(allowance.take(AUDIT_STRANGERS_BYTES_PER_SECOND, 11) && !allowance.take(1, 11));
}

#[tokio::test]
async fn padding_does_not_hide_a_command() {
    let directory = tempfile::tempdir().expect("a directory");
    let log = log(directory.path());
    let exec = ResourceRef {
        resource: "pods".to_owned(),
        namespace: "shop".to_owned(),
        name: "web".to_owned(),
        subresource: "exec".to_owned(),
        ..ResourceRef::default()
    };
    let request = RequestInfo::of(Verb::Create, &exec, &Catalogue::default()).expect("a request");
    let notes = RequestNotes::new(HeaderValue::from_static("id"), None);
    notes.set_request(&Arc::new(request));
    let path = format!("/exec?{}&command=rm", "x".repeat(AUDIT_TEXT_MAX_BYTES));
    for (code, is_whole) in [(101, true), (403, false)] {
        record_with(&log, &path, code, &notes);
        assert_eq!(paths(&log, AuditFilter::default(), 1).await.0[0] == path, is_whole);
    }
}
