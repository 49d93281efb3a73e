//! Reads a list one slice ahead, while the slice before it is written to the client.
//!
//! A task reads each slice, so its seat is free as soon as the slice is read. At most one slice is read ahead, and none
//! while other bulk requests wait.

use tokio_util::task::AbortOnDropHandle;
use trireme_base::status::ApiError;

use super::{ListEnd, ObjectList, Stored};

/// A list of which the next slice is read in the background.
pub struct ListAhead {
    /// Task that reads the next slice.
    reading: Option<Reading>,
    /// The list while no slice is being read. It reserves memory for its newest slices.
    list: Option<ObjectList>,
}

type Reading = AbortOnDropHandle<(ObjectList, Result<Vec<Stored>, ApiError>)>;

impl ListAhead {
    /// Starts to read the next slice. The newest slice of `list` is still being written. Must be called within a tokio
    /// runtime.
    #[must_use]
    pub fn new(list: ObjectList) -> Self {
        let mut ahead = Self {
            reading: None,
            list: None,
        };
        ahead.go_on(list);
        ahead
    }

    /// Returns the next objects, possibly none; `None` after the last. The client must have received all objects before
    /// them.
    ///
    /// # Errors
    /// As [`ObjectList::next`]. The list cannot be continued after an error.
    pub async fn next(&mut self) -> Result<Option<Vec<Stored>>, ApiError> {
        if self.end().is_some() {
            return Ok(None);
        }
        let not_read = ApiError::internal("a list was not read");
        let (list, slice) = match (self.reading.take(), self.list.take()) {
            (Some(reading), _) => reading.await.map_err(|error| not_read.context(error))?,
            (None, Some(mut list)) => {
                let slice = list.next().await;
                (list, slice)
            }
            (None, None) => return Err(not_read),
        };
        let slice = slice?;
        self.go_on(list);
        Ok(Some(slice))
    }

    /// Returns the end of the list, once all objects were returned.
    #[must_use]
    pub fn end(&self) -> Option<&ListEnd> {
        self.list.as_ref()?.end()
    }

    fn go_on(&mut self, mut list: ObjectList) {
        if list.end().is_some() || list.is_bulk_busy() {
            self.list = Some(list);
            return;
        }
        let reading = trireme_task::spawn(async move {
            let slice = list.next_beside().await;
            (list, slice)
        });
        self.reading = Some(AbortOnDropHandle::new(reading));
    }
}
