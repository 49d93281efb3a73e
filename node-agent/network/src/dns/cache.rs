//! Remembers answers of the host's name servers: pods ask for the same names again and again, and each time for several that do
//! not exist. Pure.

use std::collections::HashMap;

use domain::base::Message;
use domain::base::iana::Rtype;
use domain::rdata::Soa;
use tokio::time::Instant;
use trireme_node_base::limits;

/// Length of the id with which a message begins. Each query has another one.
pub(super) const ID_BYTES: usize = 2;
/// Bytes of a record's TTL and of the length of its data, which follows.
const TTL_TO_DATA_BYTES: usize = 6;

/// Answers by query. If there are too many, the older ones are forgotten.
#[derive(Debug, Default)]
pub(super) struct Cache {
    recent: HashMap<Box<[u8]>, CachedResponse>,
    older: HashMap<Box<[u8]>, CachedResponse>,
}

#[derive(Debug)]
struct CachedResponse {
    message: Box<[u8]>,
    since: Instant,
    /// Time for which the answer holds, in seconds.
    seconds: u32,
}

impl Cache {
    /// The answer to a query, if it still holds. Its records live for the rest of their time.
    pub(super) fn get(&self, query: &[u8], now: Instant) -> Option<Vec<u8>> {
        let (id, question) = query.split_at_checked(ID_BYTES)?;
        let answer = self.recent.get(question).or_else(|| self.older.get(question))?;
        let age = u32::try_from(now.duration_since(answer.since).as_secs()).ok()?;
        if age >= answer.seconds {
            return None;
        }
        let mut message = answer.message.to_vec();
        message.get_mut(..ID_BYTES)?.copy_from_slice(id);
        for Lifetime { ttl, at, .. } in lifetimes(&message)? {
            let left = ttl.saturating_sub(age).to_be_bytes();
            message.get_mut(at..at + left.len())?.copy_from_slice(&left);
        }
        Some(message)
    }

    /// Takes in an answer unless it holds for no time.
    pub(super) fn put(&mut self, query: &[u8], message: &[u8], now: Instant) {
        let Some((_, question)) = query.split_at_checked(ID_BYTES) else {
            return;
        };
        // No longer than any record of it.
        let shortest = lifetimes(message).and_then(|found| found.iter().map(|record| record.seconds).min());
        let seconds = shortest.unwrap_or(0).min(limits::DNS_CACHE_SECONDS_MAX);
        if seconds == 0 || message.len() > usize::from(limits::DNS_UDP_BYTES_MAX) {
            return;
        }
        if self.recent.len() >= limits::DNS_CACHE_ANSWERS_MAX {
            self.older = std::mem::take(&mut self.recent);
        }
        let answer = CachedResponse {
            message: message.into(),
            since: now,
            seconds,
        };
        self.recent.insert(question.into(), answer);
    }
}

/// Time to live of one record of a message.
#[derive(Clone, Copy, Debug)]
struct Lifetime {
    /// As the record says it.
    ttl: u32,
    /// Time for which it can be remembered. For a name that does not exist, it can be shorter (RFC 2308).
    seconds: u32,
    /// Position of the TTL in the message.
    at: usize,
}

/// The lifetimes of all records; `None` if the message cannot be read. Options have none.
fn lifetimes(message: &[u8]) -> Option<Vec<Lifetime>> {
    let message = Message::from_slice(message).ok()?;
    let mut section = message.answer().ok();
    let mut found = Vec::new();
    while let Some(mut records) = section {
        while let Some(record) = records.next() {
            let record = record.ok()?;
            if record.rtype() == Rtype::OPT {
                continue;
            }
            let ttl = record.ttl().as_secs();
            let soa = record.to_record::<Soa<_>>().ok()?;
            found.push(Lifetime {
                ttl,
                seconds: soa.map_or(ttl, |soa| ttl.min(soa.data().minimum().as_secs())),
                at: records.pos() - usize::from(record.rdlen()) - TTL_TO_DATA_BYTES,
            });
        }
        section = records.next_section().ok()?;
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use domain::base::iana::Rcode;
    use domain::base::message_builder::MessageBuilder;
    use domain::base::name::Name;
    use domain::base::{Serial, Ttl};
    use domain::rdata::A;

    use super::*;

    fn name(text: &str) -> Name<Vec<u8>> {
        Name::vec_from_str(text).unwrap()
    }

    fn query(id: u16, of: &str) -> Vec<u8> {
        let mut question = MessageBuilder::new_vec().question();
        question.header_mut().set_id(id);
        question.push((name(of), Rtype::A)).unwrap();
        question.finish()
    }

    fn response(query: &[u8], ttl: Option<u32>, minimum: u32) -> Vec<u8> {
        let query = Message::from_octets(query.to_vec()).unwrap();
        let rcode = if ttl.is_some() { Rcode::NOERROR } else { Rcode::NXDOMAIN };
        let mut answer = MessageBuilder::new_vec().start_answer(&query, rcode).unwrap();
        if let Some(ttl) = ttl {
            answer
                .push((name("example.org"), ttl, A::from_octets(192, 0, 2, 1)))
                .unwrap();
        }
        let mut authority = answer.authority();
        if ttl.is_none() {
            let other = Ttl::from_secs(3_600);
            let soa = Soa::new(
                name("ns.example.org"),
                name("admin.example.org"),
                Serial(1),
                other,
                other,
                other,
                Ttl::from_secs(minimum),
            );
            authority.push((name("example.org"), 3_600, soa)).unwrap();
        }
        let mut additional = authority.additional();
        additional.opt(|_| Ok(())).unwrap();
        additional.finish()
    }

    #[test]
    fn an_answer_holds_as_long_as_it_says() {
        let start = Instant::now();
        let longest = limits::DNS_CACHE_SECONDS_MAX;
        for (ttl, minimum, seconds) in [
            (Some(7), 0, 7),
            (Some(3_600), 0, longest),
            (None, 5, 5),
            (Some(0), 0, 0),
        ] {
            let mut cache = Cache::default();
            let asked = query(1, "example.org");
            cache.put(&asked, &response(&asked, ttl, minimum), start);
            let again = |after: u32| cache.get(&query(2, "example.org"), start + Duration::from_secs(after.into()));
            assert_eq!(again(seconds), None, "{ttl:?}");
            if seconds > 0 {
                let known = Message::from_octets(again(seconds - 1).unwrap()).unwrap();
                assert_eq!(known.header().id(), 2, "it answers the new query");
                let left = known.answer().unwrap().limit_to::<A>().next();
                let left = left.map(|record| record.unwrap().ttl().as_secs());
                assert_eq!(left, ttl.map(|ttl| ttl - seconds + 1));
            }
            assert_eq!(cache.get(&query(2, "example.net"), start), None);
        }
    }

    #[test]
    fn memory_is_bounded_and_damaged_messages_are_not_kept() {
        let (mut cache, start) = (Cache::default(), Instant::now());
        for number in 0..3 * limits::DNS_CACHE_ANSWERS_MAX {
            let asked = query(1, &format!("host-{number}.example.org"));
            let answer = response(&asked, Some(60), 0);
            cache.put(&asked, &answer, start);
            assert!(cache.get(&asked, start).is_some());
        }
        assert!(cache.recent.len() + cache.older.len() <= 2 * limits::DNS_CACHE_ANSWERS_MAX);
        let asked = query(1, "damaged.example.org");
        let whole = response(&asked, Some(60), 0);
        for length in 0..whole.len() {
            cache.put(&asked, &whole[..length], start);
            assert_eq!(cache.get(&asked, start), None, "{length}");
        }
    }
}
