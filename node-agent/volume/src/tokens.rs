//! Tokens of pods' service accounts, which projected volumes contain.
//!
//! Servers create them. Each is kept until it is due for renewal, so that an agent asks rarely.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;
use trireme_node_base::limits::{POD_TOKENS_MAX, POD_TOKENS_TIMEOUT, TOKEN_RENEWAL_PERCENT, TOKEN_RENEWAL_PERIOD_MAX};
use trireme_node_base::paths::open_shared;
use trireme_node_base::pod_spec::{PodIdentity, spec_of};
use trireme_node_base::time::wall_now;
use trireme_node_client::connection::Cluster;
use trireme_proto::api::core::v1::{Pod, ServiceAccountTokenProjection};
use trireme_proto::v1;

/// Properties that a volume wants of a token: its audience, and its validity in seconds.
pub type Wanted = (String, i64);

/// Tokens of one pod by their properties.
pub type PodTokens = BTreeMap<Wanted, String>;

/// All tokens of this agent.
#[derive(Clone, Debug)]
pub struct Tokens {
    cluster: Option<Cluster>,
    /// By the pod's uid.
    known: Arc<Mutex<BTreeMap<String, BTreeMap<Wanted, Issued>>>>,
}

#[derive(Clone)]
struct Issued {
    token: String,
    /// Times in seconds since 1970.
    issued_at: i64,
    renew_at: i64,
    expires_at: i64,
}

impl Issued {
    /// Servers also refuse a token that was issued before the clocks were set back.
    fn is_due(&self, now: i64) -> bool {
        !(self.issued_at..self.renew_at).contains(&now)
    }
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Issued(until {})", self.expires_at)
    }
}

/// Returns what a projected volume wants.
pub(crate) fn wanted(projection: &ServiceAccountTokenProjection) -> Wanted {
    let seconds = projection.expiration_seconds.unwrap_or_default();
    (projection.audience.clone(), seconds)
}

/// Returns what the pod's volumes want, each with the path of its file below the pod's volumes.
fn all_wanted(pod: &Pod) -> Vec<(Wanted, PathBuf)> {
    let mut all = Vec::new();
    for volume in &spec_of(pod).volumes {
        let projected = volume
            .volume_source
            .as_ref()
            .and_then(|source| source.projected.as_ref());
        for source in projected.iter().flat_map(|projected| &projected.sources) {
            if let Some(token) = &source.service_account_token {
                all.push((wanted(token), PathBuf::from(&volume.name).join(&token.path)));
            }
        }
    }
    all
}

impl Tokens {
    /// Creates an empty cache that requests tokens from `cluster`.
    pub fn new(cluster: Option<Cluster>) -> Self {
        Self {
            cluster,
            known: Arc::default(),
        }
    }

    /// Returns the tokens that a pod's volumes want, new ones where they are due. If the cluster cannot be reached, a token is
    /// used until it expires, and one that an earlier agent has written stays in its file in `volumes`.
    pub async fn of_pod(&self, identity: &PodIdentity, pod: &Pod, volumes: Option<&Path>) -> Result<PodTokens, String> {
        let mut tokens = PodTokens::new();
        let deadline = Instant::now() + POD_TOKENS_TIMEOUT;
        for (wanted, file) in all_wanted(pod) {
            let now = wall_now().seconds();
            let known = self.known(&identity.uid, &wanted);
            let token = match known.clone().filter(|known| !known.is_due(now)) {
                Some(known) => known.token,
                None => match until(deadline, self.request(identity, &wanted)).await {
                    Ok(issued) => issued.token,
                    Err(error) => known
                        .filter(|known| now < known.expires_at)
                        .map(|known| known.token)
                        .or_else(|| self.adopt(&identity.uid, &wanted, &volumes?.join(file)))
                        .ok_or_else(|| format!("cannot get a token for the pod's service account: {error}"))?,
                },
            };
            tokens.insert(wanted, token);
            if tokens.len() > POD_TOKENS_MAX {
                return Err(format!("a pod can have at most {POD_TOKENS_MAX} different tokens"));
            }
        }
        Ok(tokens)
    }

    /// Returns a token of a pod, and the time when it expires in seconds since 1970. It is a new one where that is due.
    pub async fn get(&self, identity: &PodIdentity, wanted: &Wanted) -> Result<(String, i64), String> {
        let now = wall_now().seconds();
        let known = self.known(&identity.uid, wanted).filter(|known| !known.is_due(now));
        let issued = match known {
            Some(known) => known,
            None => self.request(identity, wanted).await?,
        };
        Ok((issued.token, issued.expires_at))
    }

    async fn request(&self, identity: &PodIdentity, wanted: &Wanted) -> Result<Issued, String> {
        let Some(cluster) = &self.cluster else {
            return Err("this agent has no cluster".to_owned());
        };
        let request = v1::CreatePodTokenRequest {
            namespace: identity.namespace.clone(),
            pod: identity.name.clone(),
            pod_uid: identity.uid.clone(),
            audience: wanted.0.clone(),
            expiration_seconds: wanted.1,
        };
        let answer = cluster.create_pod_token(request).await;
        let answer = answer.map_err(|error| trireme_node_base::message::error_chain(&error))?;
        let now = wall_now().seconds();
        let issued = Issued {
            token: answer.token,
            issued_at: now,
            renew_at: renewal_of(now, answer.expires_at_seconds),
            expires_at: answer.expires_at_seconds,
        };
        self.remember(&identity.uid, wanted, issued.clone());
        Ok(issued)
    }

    /// Returns the token in a file. Its age is unknown, so it is due.
    fn adopt(&self, uid: &str, wanted: &Wanted, file: &Path) -> Option<String> {
        let token = open_shared(file).and_then(std::io::read_to_string).ok()?;
        let issued = Issued {
            token: token.clone(),
            issued_at: 0,
            renew_at: 0,
            expires_at: 0,
        };
        self.remember(uid, wanted, issued);
        Some(token)
    }

    fn remember(&self, uid: &str, wanted: &Wanted, issued: Issued) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.entry(uid.to_owned()).or_default().insert(wanted.clone(), issued);
    }

    fn known(&self, uid: &str, wanted: &Wanted) -> Option<Issued> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(uid)?.get(wanted).cloned()
    }

    /// Makes every token due for renewal.
    pub fn renew_all(&self) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        for issued in known.values_mut().flat_map(BTreeMap::values_mut) {
            issued.renew_at = 0;
        }
    }

    /// Returns the uids of the pods with a token that is due for renewal.
    pub fn due(&self) -> Vec<String> {
        let now = wall_now().seconds();
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let due = known
            .iter()
            .filter(|(_, tokens)| tokens.values().any(|issued| issued.is_due(now)));
        due.map(|(uid, _)| uid.clone()).collect()
    }

    /// Forgets the tokens of a pod that is gone.
    pub fn forget(&self, uid: &str) {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).remove(uid);
    }
}

/// Fails a request at the deadline.
async fn until(deadline: Instant, request: impl Future<Output = Result<Issued, String>>) -> Result<Issued, String> {
    let in_time = tokio::time::timeout_at(deadline, request).await;
    in_time.map_err(|_| format!("no response in {} s", POD_TOKENS_TIMEOUT.as_secs()))?
}

/// Returns the time of renewal: after 80 % of the validity, and at least once a day.
fn renewal_of(now: i64, expires_at: i64) -> i64 {
    let validity = Duration::from_secs(u64::try_from(expires_at.saturating_sub(now)).unwrap_or(0));
    let after = (validity * TOKEN_RENEWAL_PERCENT / 100).min(TOKEN_RENEWAL_PERIOD_MAX);
    now.saturating_add(i64::try_from(after.as_secs()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_renewed_well_before_their_end() {
        for (validity, expected) in [(3607, 2885), (600, 480), (7 * 86_400, 86_400), (0, 0), (-5, 0)] {
            assert_eq!(renewal_of(1000, 1000 + validity), 1000 + expected, "{validity} s");
        }
    }

    #[tokio::test]
    async fn different_tokens_of_a_pod_are_limited() {
        let (tokens, identity) = (Tokens::new(None), PodIdentity::default());
        let mut pod = Pod::default();
        let issued = Issued {
            token: "t".to_owned(),
            issued_at: 0,
            renew_at: i64::MAX,
            expires_at: i64::MAX,
        };
        for number in 0..=POD_TOKENS_MAX {
            assert_eq!(tokens.of_pod(&identity, &pod, None).await.unwrap().len(), number);
            let projection = ServiceAccountTokenProjection {
                audience: number.to_string(),
                ..Default::default()
            };
            let mut known = tokens.known.lock().unwrap();
            known
                .entry(String::new())
                .or_default()
                .insert(wanted(&projection), issued.clone());
            let mut volume = trireme_proto::api::core::v1::Volume::default();
            let projected = volume
                .volume_source
                .get_or_insert_default()
                .projected
                .get_or_insert_default();
            projected.sources.push(trireme_proto::api::core::v1::VolumeProjection {
                service_account_token: Some(projection),
                ..Default::default()
            });
            pod.spec.get_or_insert_default().volumes.push(volume);
        }
        let error = tokens.of_pod(&identity, &pod, None).await.unwrap_err();
        assert_eq!(error, "a pod can have at most 128 different tokens");
    }

    #[test]
    fn the_token_of_an_earlier_agent_is_due() {
        let (tokens, file) = (Tokens::new(None), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(file.path(), "old").unwrap();
        assert_eq!(tokens.adopt("u", &Wanted::default(), file.path()).unwrap(), "old");
        assert_eq!(tokens.due(), ["u"]);
    }

    #[test]
    fn a_token_from_the_future_is_due() {
        let issued = Issued {
            token: String::new(),
            issued_at: 100,
            renew_at: 200,
            expires_at: 300,
        };
        assert_eq!([99, 100, 200].map(|now| issued.is_due(now)), [true, false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_to_silent_servers_ends() {
        let ended = until(Instant::now() + POD_TOKENS_TIMEOUT, std::future::pending()).await;
        assert_eq!(ended.unwrap_err(), "no response in 15 s");
    }
}
