//! DNS messages (RFC 1035, RFC 6891): reads queries and writes responses.

use std::net::IpAddr;

use domain::base::iana::{Class, Opcode, OptRcode, Rcode, Rtype};
use domain::base::message_builder::{AnswerBuilder, MessageBuilder, PushError};
use domain::base::name::{Name, ToLabelIter as _, ToName as _};
use domain::base::rdata::UnknownRecordData;
use domain::base::wire::Composer;
use domain::base::{Message, Serial, StaticCompressor, Ttl};
use domain::rdata::{A, Aaaa, Cname, Ns, Ptr, Soa, Srv, Txt};
use trireme_node_base::limits;

use super::zone::Record;

/// Largest response over UDP to a client that does not name a size (RFC 1035).
const UDP_BYTES_DEFAULT: u16 = 512;
/// The TC bit, in the third byte of a message.
const TRUNCATED_BIT: u8 = 0b10;

/// Largest response with addresses in its additional section, in bytes. Compressed names cannot point further (RFC 1035).
const ADDITIONAL_BYTES_MAX: usize = 1 << 14;
/// Smallest size of an address record, in bytes.
const ADDRESS_BYTES_MIN: usize = 16;

/// A query that this server can answer or pass on.
pub(crate) struct Query {
    message: Message<Vec<u8>>,
    /// The name's labels in lower case, without the root.
    pub(crate) labels: Vec<String>,
    /// The wanted type.
    pub(crate) rtype: Rtype,
    /// Largest response that the client takes over UDP, in bytes.
    udp_bytes: u16,
    uses_edns: bool,
}

/// Content of a response from the cluster's names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Content {
    /// The name that the first one stands for, if it is an alias.
    pub(crate) alias: Option<String>,
    /// Records of the wanted type.
    pub(crate) records: Vec<Record>,
    /// Names and addresses of the targets of `SRV` records, for the additional section.
    pub(crate) additional: Vec<(String, IpAddr)>,
    /// There is no such name.
    pub(crate) is_missing: bool,
    /// The name may have more records.
    pub(crate) is_truncated: bool,
}

/// Message that is no query that can be answered.
pub(crate) enum Malformed {
    /// Nothing can be said to the sender.
    Ignore,
    /// The sender gets this response.
    Answer(Vec<u8>),
}

impl Query {
    /// Reads a message.
    pub(crate) fn parse(bytes: Vec<u8>) -> Result<Self, Malformed> {
        let message = Message::from_octets(bytes).map_err(|_| Malformed::Ignore)?;
        if message.header().qr() {
            // Two servers that answer each other's responses would never end.
            return Err(Malformed::Ignore);
        }
        if message.header().opcode() != Opcode::QUERY {
            return Err(Malformed::Answer(error(&message, Rcode::NOTIMP)));
        }
        let Ok(question) = message.sole_question() else {
            return Err(Malformed::Answer(error(&message, Rcode::FORMERR)));
        };
        let labels = question.qname().iter_labels().filter(|label| !label.is_root());
        let labels = labels.map(|label| String::from_utf8_lossy(label.as_slice()).to_ascii_lowercase());
        let (labels, rtype) = (labels.collect(), question.qtype());
        if question.qclass() != Class::IN {
            return Err(Malformed::Answer(error(&message, Rcode::REFUSED)));
        }
        if message.opt().is_some_and(|opt| opt.version() != 0) {
            let mut response = MessageBuilder::new_vec()
                .start_error(&message, Rcode::NOERROR)
                .additional();
            let written = response.opt(|opt| {
                opt.set_udp_payload_size(limits::DNS_UDP_BYTES_MAX);
                opt.set_rcode(OptRcode::BADVERS);
                Ok(())
            });
            written.map_err(|_| Malformed::Ignore)?;
            return Err(Malformed::Answer(response.finish()));
        }
        let edns = message.opt().map(|opt| opt.udp_payload_size());
        Ok(Self {
            udp_bytes: edns.unwrap_or(0).clamp(UDP_BYTES_DEFAULT, limits::DNS_UDP_BYTES_MAX),
            uses_edns: edns.is_some(),
            labels,
            rtype,
            message,
        })
    }

    /// The query as it arrived.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.message.as_slice()
    }

    /// A response without records.
    pub(crate) fn fail(&self, rcode: Rcode) -> Vec<u8> {
        error(&self.message, rcode)
    }

    /// Returns another name server's response. If the client cannot take it, it is told to ask over TCP.
    pub(crate) fn pass_on(&self, response: Vec<u8>, is_udp: bool) -> Vec<u8> {
        if response.len() <= self.bytes_max(is_udp) {
            return response;
        }
        let mut truncated = self.fail(Rcode::NOERROR);
        truncated[2] |= TRUNCATED_BIT;
        truncated
    }

    fn bytes_max(&self, is_udp: bool) -> usize {
        usize::from(if is_udp { self.udp_bytes } else { u16::MAX })
    }

    /// A number of records that is just too large for any response.
    pub(crate) fn records_max(&self, is_udp: bool) -> usize {
        self.bytes_max(is_udp) / ADDRESS_BYTES_MIN + 1
    }

    /// The response with `content`. Over UDP it has only as many records as the client can take.
    pub(crate) fn respond(&self, mut content: Content, domain: &str, is_udp: bool) -> Vec<u8> {
        let bytes_max = self.bytes_max(is_udp);
        content.records.truncate(self.records_max(is_udp));
        let room_bytes = bytes_max.min(ADDITIONAL_BYTES_MAX);
        if !content.additional.is_empty()
            && content.additional.len() * ADDRESS_BYTES_MIN <= room_bytes
            && let Ok(response) = self.compose(&content, domain)
            && response.len() <= room_bytes
        {
            return response;
        }
        // A response without its additional section does not count as truncated (RFC 2181).
        content.additional.clear();
        let mut is_truncated = content.is_truncated;
        loop {
            let Ok(mut response) = self.compose(&content, domain) else {
                return self.fail(Rcode::SERVFAIL);
            };
            let fits = response.len() <= bytes_max;
            if !fits && content.records.len() > 1 {
                is_truncated = true;
                let share = content.records.len() * bytes_max / response.len();
                content.records.truncate(share.max(1));
                continue;
            }
            if !fits {
                response = self.fail(Rcode::NOERROR);
            }
            if is_truncated || !fits {
                // The TC bit: the client asks again over TCP. Old ones (musl before 1.2.4) take what there is.
                response[2] |= TRUNCATED_BIT;
            }
            return response;
        }
    }

    fn compose(&self, content: &Content, domain: &str) -> Result<Vec<u8>, ComposeError> {
        let rcode = if content.is_missing {
            Rcode::NXDOMAIN
        } else {
            Rcode::NOERROR
        };
        let target = StaticCompressor::new(Vec::with_capacity(UDP_BYTES_DEFAULT.into()));
        let builder = MessageBuilder::from_target(target).map_err(|_| ComposeError)?;
        let mut answer = builder.start_answer(&self.message, rcode)?;
        answer.header_mut().set_aa(true);
        answer.header_mut().set_ra(true);
        // A label can have any bytes, so its text does not lead back to it.
        let question = self.message.first_question().ok_or(ComposeError)?;
        let mut owner: Name<Vec<u8>> = question.qname().to_name();
        if let Some(alias) = &content.alias {
            let target = name(alias)?;
            answer.push((&owner, limits::DNS_TTL_SECONDS, Cname::new(target.clone())))?;
            owner = target;
        }
        for record in &content.records {
            push(&mut answer, &owner, record, domain)?;
        }
        let mut authority = answer.authority();
        if content.records.is_empty() {
            // Clients remember for this long that a name does not exist (RFC 2308).
            authority.push((name(domain)?, limits::DNS_TTL_SECONDS, soa(domain)?))?;
        }
        let mut additional = authority.additional();
        for (target, address) in &content.additional {
            let (target, ttl) = (name(target)?, limits::DNS_TTL_SECONDS);
            match *address {
                IpAddr::V4(address) => additional.push((&target, ttl, A::new(address)))?,
                IpAddr::V6(address) => additional.push((&target, ttl, Aaaa::new(address)))?,
            }
        }
        if self.uses_edns {
            additional.opt(|opt| {
                opt.set_udp_payload_size(limits::DNS_UDP_BYTES_MAX);
                Ok(())
            })?;
        }
        Ok(additional.finish().into_target())
    }
}

/// The response cannot be written: a name is too long, or the response too large.
#[derive(Debug)]
struct ComposeError;

impl From<PushError> for ComposeError {
    fn from(_: PushError) -> Self {
        Self
    }
}

fn name(text: &str) -> Result<Name<Vec<u8>>, ComposeError> {
    Name::vec_from_str(text).map_err(|_| ComposeError)
}

fn name_server(domain: &str) -> Result<Name<Vec<u8>>, ComposeError> {
    name(&format!("ns.dns.{domain}"))
}

fn soa(domain: &str) -> Result<Soa<Name<Vec<u8>>>, ComposeError> {
    let (server, mailbox) = (name_server(domain)?, name(&format!("hostmaster.{domain}"))?);
    let ttl = Ttl::from_secs(limits::DNS_TTL_SECONDS);
    Ok(Soa::new(server, mailbox, Serial(1), ttl, ttl, ttl, ttl))
}

fn push<T: Composer>(
    answer: &mut AnswerBuilder<T>,
    owner: &Name<Vec<u8>>,
    record: &Record,
    domain: &str,
) -> Result<(), ComposeError> {
    let ttl = limits::DNS_TTL_SECONDS;
    match record {
        Record::Address(IpAddr::V4(address)) => answer.push((owner, ttl, A::new(*address)))?,
        Record::Address(IpAddr::V6(address)) => answer.push((owner, ttl, Aaaa::new(*address)))?,
        Record::Service { port, target } => answer.push((owner, ttl, Srv::new(0, 100, *port, name(target)?)))?,
        Record::Pointer(target) => answer.push((owner, ttl, Ptr::new(name(target)?)))?,
        Record::Authority => answer.push((owner, ttl, soa(domain)?))?,
        Record::NameServer => answer.push((owner, ttl, Ns::new(name_server(domain)?)))?,
        Record::Foreign { rtype, data } => {
            let data = UnknownRecordData::from_octets(Rtype::from_int(*rtype), data.as_slice());
            answer.push((owner, ttl, data.map_err(|_| ComposeError)?))?;
        }
        Record::Text(text) => {
            let text: Txt<Vec<u8>> = Txt::build_from_slice(text.as_bytes()).map_err(|_| ComposeError)?;
            answer.push((owner, ttl, text))?;
        }
    }
    Ok(())
}

/// True if a record is of the wanted type.
pub(crate) fn has_type(record: &Record, rtype: Rtype) -> bool {
    let own = match record {
        Record::Address(IpAddr::V4(_)) => Rtype::A,
        Record::Address(IpAddr::V6(_)) => Rtype::AAAA,
        Record::Service { .. } => Rtype::SRV,
        Record::Pointer(_) => Rtype::PTR,
        Record::Text(_) => Rtype::TXT,
        Record::Authority => Rtype::SOA,
        Record::NameServer => Rtype::NS,
        Record::Foreign { rtype, .. } => Rtype::from_int(*rtype),
    };
    rtype == own || rtype == Rtype::ANY
}

fn error(message: &Message<Vec<u8>>, rcode: Rcode) -> Vec<u8> {
    let mut answer = MessageBuilder::new_vec().start_error(message, rcode);
    answer.header_mut().set_ra(true);
    answer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ascii_letters_lose_their_case() {
        // The Kelvin sign has three bytes, and its lower case is `k`.
        let message = "\0\0\0\0\0\x01\0\0\0\0\0\0\x04\u{212a}A\0\0\x01\0\x01";
        let query = Query::parse(message.into()).ok().unwrap();
        assert_eq!(query.labels, ["\u{212a}a"]);
    }
}
