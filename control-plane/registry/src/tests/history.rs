//! Tests the history of an object: across deletions, in pages, after a compaction, and its permission.

use trireme_base::limits::{HISTORY_PAGE_BYTES, HISTORY_PAGE_VERSIONS};

use super::*;
use crate::{DeleteOptions, ObjectWrite};

/// Creates the ConfigMap `a` with a value of this size, and deletes it.
async fn create_and_delete(harness: &Harness, bytes: usize) {
    let mut map = mk_config_map("a");
    map.data.insert("value".to_owned(), "x".repeat(bytes));
    harness.create(map).await.expect("created");
    let (permit, key, options) = (system(), in_default("a"), DeleteOptions::default());
    let deleted = harness
        .registry
        .delete(&permit, ops_of("", "configmaps"), &key, &options);
    deleted.await.expect("deleted");
}

/// Returns a page of the history of `a`, a letter for each write, and the start of the next page.
async fn page(harness: &Harness, permit: &Permit, start: i64) -> Result<(String, i64), ApiError> {
    let key = in_default("a");
    let page = harness
        .registry
        .history(permit, ops_of("", "configmaps"), &key, start)
        .await?;
    let letter = |write: &ObjectWrite| match write {
        ObjectWrite::Created(_) => 'C',
        ObjectWrite::Changed(_) => 'U',
        ObjectWrite::Deleted(_) => 'D',
    };
    Ok((page.writes.iter().map(letter).collect(), page.next_revision))
}

#[tokio::test]
async fn a_history_goes_back_across_deletions_until_the_compaction() {
    let harness = Harness::new().await;
    let whole = async || page(&harness, &system(), 0).await.expect("read");
    assert_eq!(whole().await, (String::new(), 0));
    create_and_delete(&harness, 1).await;
    harness.create(mk_config_map("other")).await.expect("created");
    let between = harness.revision();
    create_and_delete(&harness, 1).await;
    assert_eq!(whole().await, ("DCDC".to_owned(), 0));
    harness.kv.compact(between).await.expect("compacted");
    assert_eq!(whole().await, ("DC".to_owned(), 0));
}

#[tokio::test]
async fn pages_end_at_their_limits() {
    for (rounds, bytes, first_page) in [
        (HISTORY_PAGE_VERSIONS / 2 + 1, 1, HISTORY_PAGE_VERSIONS),
        (5, HISTORY_PAGE_BYTES / 4, 8),
    ] {
        let harness = Harness::new().await;
        for _ in 0..rounds {
            create_and_delete(&harness, bytes).await;
        }
        let (first, next) = page(&harness, &system(), 0).await.expect("read");
        assert_eq!(first.len(), first_page);
        let second = page(&harness, &system(), next).await.expect("read");
        assert_eq!(second, ("DC".to_owned(), 0));
    }
}

#[tokio::test]
async fn only_a_permit_to_watch_this_object_reads_it() {
    let harness = Harness::new().await;
    for (verb, name, is_allowed) in [
        (Verb::Watch, "a", true),
        (Verb::Get, "a", false),
        (Verb::Watch, "b", false),
    ] {
        let permit = admin(verb, "configmaps", "default", name);
        assert_eq!(page(&harness, &permit, 0).await.is_ok(), is_allowed, "{verb:?} {name}");
    }
    for start in [-1, i64::MAX] {
        assert_eq!(reason(page(&harness, &system(), start).await), Reason::BadRequest);
    }
}
