//! `cluster rotate-keys`, `recovery-key` and `certs` commands: the keys of stored data, and all certificates.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use jiff::Timestamp;
use serde_json::{Value, json};
use trireme_base::environment::Environment;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{Format, OutputArgs, print, say, show, warn};
use trireme_cli_runtime::session::Session;
use trireme_client::Link;
use trireme_pki::encryption::{RecoveryKey, RecoveryKeys};
use trireme_proto::files::replace_file;
use trireme_proto::v1::keys_client::KeysClient;
use trireme_proto::v1::{
    Certificate, EncryptionKey, GetRecoveryKeyRequest, ListCertificatesRequest, ListEncryptionKeysRequest,
    ListEncryptionKeysResponse, RotateClusterKeyRequest, RotateEncryptionKeyRequest,
};

/// Mode of the file with the recovery key.
const KEY_FILE_MODE: u32 = 0o600;

/// Flags of `cluster recovery-key`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster recovery-key --output recovery.key
  trireme cluster recovery-key

Backups contain Secrets and the certificate authority only in encrypted form. `trireme cluster restore` needs this key to open
them. Keep it apart from the backups. Only `trireme cluster rotate-keys --new-recovery-key` changes it. There is then a line
for each key, so that one file opens all backups.")]
pub(super) struct RecoveryKeyArgs {
    /// File to write; one with other content is not replaced (default: standard output)
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Flags of `cluster rotate-keys`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster rotate-keys
  trireme cluster rotate-keys --new-recovery-key recovery.key

Use --new-recovery-key if a server's disk or the recovery key was stolen, before `trireme cluster rotate-ca`. All servers must
run. The file is written first, and opens earlier and later backups. If the command fails, run it again.")]
pub(super) struct RotateKeysArgs {
    /// Also replace the cluster key and the recovery key, and add the new recovery key to this file
    #[arg(long, value_name = "FILE")]
    new_recovery_key: Option<PathBuf>,
}

/// Replaces the keys of stored data.
pub(super) async fn rotate(args: RotateKeysArgs, session: &Session) -> Result<()> {
    if let Some(path) = &args.new_recovery_key {
        rotate_cluster_key(path, session).await?;
    }
    rotate_data_key(session).await
}

/// Saves the new recovery key before the cluster uses it. So the file opens all backups, whenever this command ends.
async fn rotate_cluster_key(path: &Path, session: &Session) -> Result<()> {
    let (mut keys, new) = (
        recovery_keys(session).await?,
        RecoveryKey::random(&Environment::system()),
    );
    let request = &RotateClusterKeyRequest {
        present_key_id: keys.newest().id(),
        new_key: new.to_string(),
    };
    keys.add(new);
    write_keys(path, &keys)?;
    let call = |link: Link| async move { KeysClient::new(link.channel).rotate_cluster_key(request.clone()).await };
    // A repeated call changes nothing, so it is retried like a read.
    session.client.read(call).await?;
    say(format!(
        "New backups need the recovery key {} from now on. {} opens all backups; replace your other copies with it.",
        keys.newest().id(),
        path.display()
    ))
}

/// Replaces the key that encrypts Secrets, and waits until all Secrets use the new one.
async fn rotate_data_key(session: &Session) -> Result<()> {
    let call = |link: Link| async move {
        let request = RotateEncryptionKeyRequest {};
        KeysClient::new(link.channel).rotate_encryption_key(request).await
    };
    let key_id = session.client.write(call).await?.key_id;
    say(format!("New Secrets are encrypted with the key {key_id} from now on"))?;
    let mut shown = None;
    loop {
        let progress = Progress::of(&encryption_keys(session).await?);
        if progress.left == 0 {
            if progress.unreadable > 0 {
                warn(format!(
                    "{} Secrets cannot be read, because their keys are missing or damaged",
                    progress.unreadable
                ));
            }
            return say(format!(
                "All {} Secrets are encrypted with the new key. Older keys are removed once the history does not need them.",
                progress.done
            ));
        }
        if shown != Some(progress.done) {
            shown = Some(progress.done);
            say(format!(
                "{} of {} Secrets",
                progress.done,
                progress.done + progress.left
            ))?;
        }
        tokio::time::sleep(limits::ROTATION_POLL).await;
    }
}

async fn encryption_keys(session: &Session) -> Result<ListEncryptionKeysResponse> {
    let call = |link: Link| async move {
        let request = ListEncryptionKeysRequest {};
        KeysClient::new(link.channel).list_encryption_keys(request).await
    };
    Ok(session.client.read(call).await?)
}

/// Numbers of Secrets during a rotation.
#[derive(Debug, PartialEq)]
struct Progress {
    /// With the newest key.
    done: u64,
    /// With an older key, or in plain text.
    left: u64,
    /// With a missing or damaged key.
    unreadable: u64,
}

impl Progress {
    fn of(response: &ListEncryptionKeysResponse) -> Self {
        let sum = |keys: &[EncryptionKey], usable: bool| {
            let keys = keys.iter().filter(|key| key.usable == usable);
            keys.map(|key| key.secrets).sum::<u64>()
        };
        let (newest, older) = response
            .keys
            .split_last()
            .map_or((None, &[][..]), |(newest, older)| (Some(newest), older));
        Self {
            done: newest.map_or(0, |key| key.secrets),
            left: response.unencrypted_secrets + sum(older, true),
            unreadable: sum(older, false),
        }
    }
}

async fn recovery_keys(session: &Session) -> Result<RecoveryKeys> {
    let call = |link: Link| async move {
        KeysClient::new(link.channel)
            .get_recovery_key(GetRecoveryKeyRequest {})
            .await
    };
    Ok(session.client.read(call).await?.key.parse()?)
}

/// Prints the recovery keys, or writes them to a file.
pub(super) async fn recovery_key(args: RecoveryKeyArgs, session: &Session) -> Result<()> {
    let keys = recovery_keys(session).await?;
    let Some(path) = args.output else {
        return print(&format!("{keys}\n"));
    };
    write_keys(&path, &keys)?;
    say(format!(
        "{} written; keep it apart from the backups, because it opens them",
        path.display()
    ))
}

/// Adds recovery keys to a file, unless it has other content than keys of the same cluster. No key leaves the file.
fn write_keys(path: &Path, keys: &RecoveryKeys) -> Result<()> {
    if path.exists() && !path.is_file() {
        let failure = Failure::new(Exit::Usage, format!("{} is not a regular file", path.display()));
        return Err(failure.help("name a file that keeps the recovery key").into());
    }
    let mut all = keys.clone();
    if path.metadata().is_ok_and(|file| file.len() > 0) {
        let old = std::fs::read_to_string(path).ok().and_then(|text| text.parse().ok());
        let is_ours = |old: &RecoveryKeys| old.all().iter().any(|key| keys.all().contains(key));
        all = old.filter(is_ours).ok_or_else(|| {
            Failure::new(Exit::Local, format!("{} exists already", path.display()))
                .help("it may be the only key of another cluster's backups; choose another name, or remove the file")
        })?;
        for key in keys.all() {
            all.add(key.clone());
        }
    }
    let text = format!("{all}\n");
    replace_file(path, text.as_bytes(), KEY_FILE_MODE).with_context(|| format!("cannot write {}", path.display()))
}

/// Lists all certificates.
pub(super) async fn certificates(output: &OutputArgs, session: &Session) -> Result<()> {
    let call = |link: Link| async move {
        let request = ListCertificatesRequest {};
        KeysClient::new(link.channel).list_certificates(request).await
    };
    let certificates = session.client.read(call).await?.certificates;
    let format = output.format();
    let is_wide = format == Format::Wide;
    show(
        &format,
        || certificates.iter().map(to_json).collect(),
        || certificates_text(&certificates, is_wide),
    )
}

fn expiry(certificate: &Certificate) -> Option<String> {
    let seconds = Some(certificate.expires_at_seconds).filter(|seconds| *seconds > 0)?;
    Timestamp::from_second(seconds).ok().map(|end| end.to_string())
}

pub(super) fn to_json(certificate: &Certificate) -> Value {
    json!({
        "kind": certificate.kind,
        "holder": certificate.holder,
        "server": certificate.server,
        "names": certificate.names,
        "expiresAt": expiry(certificate),
        "issuer": certificate.issuer,
        "error": certificate.error,
    })
}

pub(super) fn certificates_text(certificates: &[Certificate], is_wide: bool) -> String {
    let mut header = vec!["Kind", "Holder", "Server", "Expires"];
    if is_wide {
        header.push("Names");
    }
    let mut table = Table::new(header);
    for certificate in certificates {
        let end = expiry(certificate).unwrap_or_else(|| format!("unknown: {}", certificate.error));
        let server = Some(certificate.server.as_str()).filter(|server| !server.is_empty());
        let mut row = vec![
            certificate.kind.clone(),
            certificate.holder.clone(),
            server.unwrap_or("-").to_owned(),
            end,
        ];
        if is_wide {
            row.push(certificate.names.join(","));
        }
        table.row(row);
    }
    table.render(true)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn secrets_are_counted_by_what_is_left_to_do() {
        let key = |secrets, usable| EncryptionKey {
            secrets,
            usable,
            ..EncryptionKey::default()
        };
        let response = ListEncryptionKeysResponse {
            keys: vec![key(2, false), key(3, true), key(5, true)],
            unencrypted_secrets: 7,
        };
        let expected = Progress {
            done: 5,
            left: 10,
            unreadable: 2,
        };
        assert_eq!(Progress::of(&response), expected);
    }

    fn random_keys<const N: usize>() -> [RecoveryKey; N] {
        std::array::from_fn(|_| RecoveryKey::random(&Environment::system()))
    }

    #[test]
    fn a_file_keeps_a_key_that_a_restored_cluster_does_not_know() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("recovery.key");
        let [first, forgotten, new] = random_keys();
        for later in [&forgotten, &new] {
            write_keys(&path, &format!("{first}\n{later}").parse().unwrap()).unwrap();
        }
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text, format!("{first}\n{forgotten}\n{new}\n"));
    }

    #[test]
    fn another_recovery_key_is_not_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("recovery.key");
        let [ours, theirs] = random_keys().map(RecoveryKeys::from);
        write_keys(&path, &ours).unwrap();
        write_keys(&path, &ours).unwrap();
        assert_eq!(Failure::of(&write_keys(&path, &theirs).unwrap_err()).exit, Exit::Local);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("{ours}\n"));
        std::fs::write(&path, [0xff_u8]).unwrap();
        assert!(write_keys(&path, &ours).is_err(), "the file is not text");
        std::fs::write(&path, "").unwrap();
        write_keys(&path, &ours).unwrap();
    }

    #[test]
    fn an_unreachable_server_is_listed_too() {
        let server = Certificate {
            kind: "server".to_owned(),
            holder: "oar-1".to_owned(),
            server: "oar-1".to_owned(),
            names: vec!["oar-1".to_owned(), "10.0.0.1".to_owned()],
            expires_at_seconds: 1_800_000_000,
            ..Certificate::default()
        };
        let silent = Certificate {
            names: Vec::new(),
            expires_at_seconds: 0,
            error: "connection refused".to_owned(),
            ..server.clone()
        };
        expect![[r#"
            KIND     HOLDER   SERVER   EXPIRES                       NAMES
            server   oar-1    oar-1    2027-01-15T08:00:00Z          oar-1,10.0.0.1
            server   oar-1    oar-1    unknown: connection refused
        "#]]
        .assert_eq(&certificates_text(&[server, silent], true));
    }
}
