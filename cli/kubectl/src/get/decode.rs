//! `get --decode`: prints one value of a Secret.

use std::io::IsTerminal;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::{print, print_bytes};
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::session::Session;

pub(super) async fn run(arguments: &[String], key: &str, session: &Session) -> Result<()> {
    let (resource, name) = session.discovery().await?.one(arguments)?;
    if !(resource.group.is_empty() && resource.plural == "secrets") {
        return Err(Failure::usage("--decode is only for Secrets").into());
    }
    let place = reference(&resource, &session.namespace, &name);
    let secret = session.resources().get(&place).await?;
    let data = secret.texts("/data");
    let Some(encoded) = data.get(key) else {
        let keys: Vec<&str> = data.keys().copied().collect();
        let failure = Failure::new(Exit::NotFound, format!("secret/{name} has no key {key:?}"));
        return Err(failure.help(format!("its keys are {keys:?}")).into());
    };
    let value = STANDARD.decode(encoded).context("the server's answer is not base64")?;
    print_bytes(&value)?;
    // A file or a pipe gets the exact bytes.
    if std::io::stdout().is_terminal() && !value.ends_with(b"\n") {
        print("\n")?;
    }
    Ok(())
}
