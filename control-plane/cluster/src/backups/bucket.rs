//! [`Bucket`]: a folder in S3-compatible storage. Files travel in parts, so memory does not grow with their size.

mod address;
mod response;
mod sign;

use std::{io, path::Path};

use address::Address;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncWriteExt},
};
use tokio_rustls::TlsConnector;
use trireme_base::{
    environment::Environment,
    limits::{
        BUCKET_ATTEMPTS, BUCKET_LIST_PAGES_MAX, BUCKET_PART_BYTES, BUCKET_PROBE_TIMEOUT, BUCKET_REQUEST_TIMEOUT,
        BUCKET_RETRY_PAUSE,
    },
};
use trireme_pki::{remote, webhook_client_config};
use trireme_proto::v1::{BackupBucket, BackupCredentials};

use super::{BackupProblem, ProblemKind, file::KeptFile};

/// Client of one folder in a bucket.
#[derive(Clone)]
pub struct Bucket {
    url: String,
    address: Address,
    region: String,
    credentials: BackupCredentials,
    tls: Option<TlsConnector>,
    environment: Environment,
}

impl std::fmt::Debug for Bucket {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.url)
    }
}

/// One request.
struct Call<'c> {
    method: Method,
    /// Name of the file; empty for the bucket itself.
    name: &'c str,
    query: String,
    range: Option<String>,
    body: Bytes,
}

impl<'c> Call<'c> {
    fn new(method: Method, name: &'c str, parameters: &[(&str, &str)], body: Bytes) -> Self {
        Self {
            method,
            name,
            query: sign::query(parameters),
            range: None,
            body,
        }
    }
}

impl Bucket {
    /// Checks the settings. It sends no request.
    ///
    /// # Errors
    /// [`ProblemKind::Invalid`].
    pub fn new(
        bucket: &BackupBucket,
        credentials: BackupCredentials,
        environment: Environment,
    ) -> Result<Self, BackupProblem> {
        let invalid = |cause: String, remedy: &str| BackupProblem::new(ProblemKind::Invalid, cause, remedy);
        let address = Address::of(bucket)?;
        if credentials.access_key_id.is_empty() || credentials.secret_access_key.is_empty() {
            let cause = format!("there are no credentials for {}", bucket.url);
            return Err(invalid(cause, "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"));
        }
        let tls = address.is_encrypted.then(|| webhook_client_config(&bucket.ca_pem));
        let tls = tls.transpose().map_err(|error| {
            let cause = format!("no certificate authority for {} is usable: {error}", bucket.url);
            invalid(cause, "pass a PEM file with --s3-certificate-authority")
        })?;
        Ok(Self {
            url: bucket.url.clone(),
            address,
            region: bucket.region.clone(),
            credentials,
            tls: tls.map(TlsConnector::from),
            environment,
        })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    /// Splits off the last part of the URL if it is the name of a backup.
    pub(super) fn split_name(&self) -> (Self, Option<String>) {
        let mut folder = self.clone();
        let (url, name) = self.url.rsplit_once('/').unwrap_or_default();
        let prefix = self.address.prefix.strip_suffix(&format!("{name}/"));
        match prefix.filter(|_| KeptFile::parse(name, 0).is_some()) {
            Some(prefix) => {
                (folder.url, folder.address.prefix) = (url.to_owned(), prefix.to_owned());
                (folder, Some(name.to_owned()))
            }
            None => (folder, None),
        }
    }

    /// Writes, lists, reads and deletes a small file.
    pub(super) async fn probe(&self) -> Result<(), BackupProblem> {
        let name = self.environment.generate_name("probe-");
        let tried = async {
            let content = Bytes::from_static(b"Trireme can write here.\n");
            self.call(Call::new(Method::PUT, &name, &[], content.clone())).await?;
            self.list("probe-").await?;
            self.read(&name, 0, content.len() as u64).await?;
            self.delete(&name).await
        };
        let tried = tokio::time::timeout(BUCKET_PROBE_TIMEOUT, tried).await;
        tried.unwrap_or_else(|_| Err(self.unreachable("it does not respond in time")))
    }

    /// Lists the backups and log segments whose names begin with `start`.
    pub(super) async fn list(&self, start: &str) -> Result<Vec<KeptFile>, BackupProblem> {
        let prefix = format!("{}{start}", self.address.prefix);
        let (mut files, mut token) = (Vec::new(), String::new());
        for _ in 0..BUCKET_LIST_PAGES_MAX {
            let mut parameters = vec![("list-type", "2"), ("delimiter", "/"), ("prefix", prefix.as_str())];
            if !token.is_empty() {
                parameters.push(("continuation-token", token.as_str()));
            }
            let page = self.xml(Call::new(Method::GET, "", &parameters, Bytes::new())).await?;
            if !page.contains("<ListBucketResult") {
                return Err(self.unreachable("its response is not that of S3"));
            }
            for entry in response::elements(&page, "Contents") {
                let key = response::text(entry, "Key");
                let bytes = response::text(entry, "Size").parse().unwrap_or(0);
                let name = key.strip_prefix(&self.address.prefix).unwrap_or_default();
                files.extend(KeptFile::parse(name, bytes));
            }
            token = response::text(&page, "NextContinuationToken");
            if token.is_empty() {
                return Ok(files);
            }
        }
        Err(self.problem("it has too many files", "use a folder that has only backups"))
    }

    pub(super) async fn delete(&self, name: &str) -> Result<(), BackupProblem> {
        let call = Call::new(Method::DELETE, name, &[], Bytes::new());
        self.call(call).await.map(drop)
    }

    /// Sends a file. A backup is read back, and deleted if it differs.
    pub(super) async fn upload(&self, file: &KeptFile, path: &Path) -> Result<(), BackupProblem> {
        let name = file.name();
        let mut input = Parts::open(path).await?;
        if file.bytes <= BUCKET_PART_BYTES {
            let content = input.next().await?;
            self.call(Call::new(Method::PUT, &name, &[], content)).await?;
        } else {
            let begin = Call::new(Method::POST, &name, &[("uploads", "")], Bytes::new());
            let id = response::text(&self.xml(begin).await?, "UploadId");
            if let Err(problem) = self.upload_parts(&name, &id, &mut input).await {
                // The parts cost money until the upload is aborted. The first failure is the one to report.
                let abort = Call::new(Method::DELETE, &name, &[("uploadId", id.as_str())], Bytes::new());
                let _ = self.call(abort).await;
                return Err(problem);
            }
        }
        if file.is_backup() && !self.is_equal(&name, path).await? {
            self.delete(&name).await?;
            let cause = format!("{name} came back changed");
            return Err(self.problem(&cause, "check the bucket's service"));
        }
        Ok(())
    }

    async fn upload_parts(&self, name: &str, id: &str, input: &mut Parts<'_>) -> Result<(), BackupProblem> {
        let mut parts = Vec::new();
        loop {
            let content = input.next().await?;
            if content.is_empty() {
                break;
            }
            let number = (parts.len() + 1).to_string();
            let parameters = [("partNumber", number.as_str()), ("uploadId", id)];
            let sent = self.call(Call::new(Method::PUT, name, &parameters, content)).await?;
            let tag = sent.headers().get(header::ETAG).and_then(|tag| tag.to_str().ok());
            let tag = tag.unwrap_or_default();
            parts.push(format!(
                "<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>"
            ));
        }
        let list = format!("<CompleteMultipartUpload>{}</CompleteMultipartUpload>", parts.concat());
        let complete = Call::new(Method::POST, name, &[("uploadId", id)], list.into());
        self.xml(complete).await.map(drop)
    }

    async fn is_equal(&self, name: &str, path: &Path) -> Result<bool, BackupProblem> {
        let (mut input, mut offset) = (Parts::open(path).await?, 0);
        loop {
            let part = input.next().await?;
            if part.is_empty() {
                return Ok(true);
            }
            if self.read(name, offset, part.len() as u64).await? != part {
                return Ok(false);
            }
            offset += part.len() as u64;
        }
    }

    /// Fetches a file into the new file `path`. Its seal shows later if it is whole.
    pub(super) async fn download(&self, file: &KeptFile, path: &Path) -> Result<(), BackupProblem> {
        let failed = |error: io::Error| BackupProblem::of_file("write", path, &error);
        let (name, mut offset) = (file.name(), 0);
        let mut output = File::create(path).await.map_err(failed)?;
        while offset < file.bytes {
            let length = BUCKET_PART_BYTES.min(file.bytes - offset);
            let part = self.read(&name, offset, length).await?;
            output.write_all(&part).await.map_err(failed)?;
            offset += length;
        }
        output.flush().await.map_err(failed)
    }

    async fn read(&self, name: &str, offset: u64, length: u64) -> Result<Bytes, BackupProblem> {
        let call = Call {
            range: Some(format!("bytes={offset}-{}", offset + length - 1)),
            ..Call::new(Method::GET, name, &[], Bytes::new())
        };
        Ok(self.call(call).await?.into_body())
    }

    async fn xml(&self, call: Call<'_>) -> Result<String, BackupProblem> {
        let answer = self.call(call).await?;
        let xml = String::from_utf8_lossy(answer.body()).into_owned();
        // S3 reports late errors with the status 200.
        if xml.contains("<Error>") {
            return Err(self.refused(&answer));
        }
        Ok(xml)
    }

    /// Returns a successful response. Repeats the request after a failure that may be brief.
    async fn call(&self, call: Call<'_>) -> Result<Response<Bytes>, BackupProblem> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let bytes_max = 2 * BUCKET_PART_BYTES as usize;
            let exchanged = remote::exchange(self.signed(&call)?, self.tls.as_ref(), None, bytes_max);
            let (problem, is_brief) = match tokio::time::timeout(BUCKET_REQUEST_TIMEOUT, exchanged).await {
                Ok(Ok(answer)) if answer.status().is_success() => return Ok(answer),
                Ok(Ok(answer)) => {
                    let is_busy = answer.status() == StatusCode::TOO_MANY_REQUESTS;
                    (self.refused(&answer), is_busy || answer.status().is_server_error())
                }
                Ok(Err(error)) => (self.unreachable(&error.to_string()), error.is_transient()),
                Err(_) => (self.unreachable("it does not respond in time"), false),
            };
            if !is_brief || attempts == BUCKET_ATTEMPTS {
                return Err(problem);
            }
            tokio::time::sleep(BUCKET_RETRY_PAUSE).await;
        }
    }

    fn signed(&self, call: &Call<'_>) -> Result<Request<Full<Bytes>>, BackupProblem> {
        let Address {
            is_encrypted,
            host,
            root,
            prefix,
        } = &self.address;
        let path = match call.name {
            "" if root.is_empty() => "/".to_owned(),
            "" => root.clone(),
            name => format!("{root}/{prefix}{name}"),
        };
        let unsigned = sign::Unsigned {
            method: call.method.as_str(),
            host,
            path: &path,
            query: &call.query,
            range: call.range.as_deref(),
            body: &call.body,
        };
        let scheme = if *is_encrypted { "https" } else { "http" };
        let uri = format!("{scheme}://{host}{path}?{}", call.query);
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(uri.trim_end_matches('?'));
        if call.method == Method::PUT || call.method == Method::POST {
            request = request.header(header::CONTENT_LENGTH, call.body.len());
        }
        for (name, value) in sign::headers(&unsigned, &self.credentials, &self.region, self.environment.timestamp()) {
            request = request.header(name, value);
        }
        request.body(Full::new(call.body.clone())).map_err(|_| {
            let remedy = "check them for line breaks and other special characters";
            BackupProblem::new(ProblemKind::Invalid, "the credentials cannot be sent", remedy)
        })
    }

    fn problem(&self, why: &str, remedy: &str) -> BackupProblem {
        BackupProblem::new(ProblemKind::Bucket, format!("cannot use {}: {why}", self.url), remedy)
    }

    fn unreachable(&self, why: &str) -> BackupProblem {
        let remedy = "check --s3-endpoint, the network, and the certificate of the service";
        self.problem(&format!("{}: {why}", self.address.host), remedy)
    }

    fn refused(&self, answer: &Response<Bytes>) -> BackupProblem {
        let (cause, remedy) = response::explain(answer.status(), &String::from_utf8_lossy(answer.body()));
        self.problem(&cause, remedy)
    }
}

/// Reads a file in parts.
struct Parts<'p> {
    path: &'p Path,
    file: File,
}

impl<'p> Parts<'p> {
    async fn open(path: &'p Path) -> Result<Self, BackupProblem> {
        match File::open(path).await {
            Ok(file) => Ok(Self { path, file }),
            Err(error) => Err(BackupProblem::of_file("read", path, &error)),
        }
    }

    /// Returns the next part; an empty one at the end.
    async fn next(&mut self) -> Result<Bytes, BackupProblem> {
        let mut part = Vec::new();
        let read = (&mut self.file).take(BUCKET_PART_BYTES).read_to_end(&mut part).await;
        read.map_err(|error| BackupProblem::of_file("read", self.path, &error))?;
        Ok(part.into())
    }
}
