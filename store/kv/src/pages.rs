//! [`RangePages`]: reads a whole range in pages, all at one revision.

use trireme_mvcc::types::{KeyRange, KeyValue, RangeRequest, RangeResponse, Revision};

use crate::limits::RANGE_PAGE_BYTES;
use crate::{Consistency, Kv, KvError};

/// Request for the next page of a range that is read in pages, all at one revision.
pub struct PageCursor {
    /// The range request for the next page.
    pub request: RangeRequest,
    /// Consistency of the next page.
    pub consistency: Consistency,
    /// Revision of the store at the first page; 0 before that.
    pub revision: Revision,
}

impl PageCursor {
    /// Starts a read. `consistency` applies to the first page.
    pub fn new(request: RangeRequest, consistency: Consistency) -> Self {
        Self {
            request,
            consistency,
            revision: 0,
        }
    }

    /// Moves the request behind a page.
    pub fn advance(&mut self, page: &RangeResponse) {
        if self.revision == 0 {
            self.revision = page.revision;
            // The first page has brought this replica up to date.
            self.consistency = Consistency::Serializable;
        }
        if self.request.revision == 0 {
            self.request.revision = page.revision;
        }
        if let Some(last) = page.kvs.last() {
            self.request.range = self.request.range.after(&last.key);
        }
        self.request.limit = self.request.limit.saturating_sub(page.kvs.len());
    }
}

/// Reads a whole range in pages.
///
/// A page ends by its size in bytes, not by its number of keys, because a few hundred large values exceed the largest
/// response.
#[must_use]
pub struct RangePages<'k> {
    kv: &'k dyn Kv,
    cursor: PageCursor,
    is_complete: bool,
}

impl<'k> RangePages<'k> {
    /// Starts a read of the current state of `range`. `consistency` applies to the first page.
    pub fn new(kv: &'k dyn Kv, range: KeyRange, consistency: Consistency) -> Self {
        let request = RangeRequest {
            bytes_max: RANGE_PAGE_BYTES,
            ..RangeRequest::latest(range)
        };
        Self {
            kv,
            cursor: PageCursor::new(request, consistency),
            is_complete: false,
        }
    }

    /// Revision of all pages; 0 before the first.
    pub fn revision(&self) -> Revision {
        self.cursor.revision
    }

    /// Reads the next page; `None` after the last.
    ///
    /// # Errors
    /// Those of [`Kv::range`]. After [`KvError::Compacted`] the reader was too slow and must start again.
    pub async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, KvError> {
        if self.is_complete {
            return Ok(None);
        }
        let request = self.cursor.request.clone();
        let page = self.kv.range(request, self.cursor.consistency).await?;
        self.cursor.advance(&page);
        self.is_complete = !page.more;
        Ok(Some(page.kvs))
    }
}
