//! `cluster rotate-ca` command: replaces the certificate authority.

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::output::{print, say};
use trireme_cli_runtime::session::Session;
use trireme_client::Link;
use trireme_proto::v1::keys_client::KeysClient;
use trireme_proto::v1::{AuthorityAction, RotateAuthorityRequest, RotateAuthorityResponse};

use super::keys::certificates_text;

/// Steps as users see them.
const STEPS: [&str; 4] = [
    "all servers trust both authorities",
    "the new authority signs certificates",
    "servers present certificates of the new authority",
    "the old authority is dropped",
];
/// Number of the step after which people and pods can follow.
const STEP_ISSUE: u32 = 2;

/// Flags of `cluster rotate-ca`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme cluster rotate-ca
  trireme cluster rotate-ca --finish

The first command creates a new authority. Servers, agents and admin.kubeconfig files follow by themselves. Then replace
the other kubeconfigs, and run the second command, which drops the old authority. Both can be repeated.")]
pub(super) struct RotateCaArgs {
    /// Drop the old authority; certificates that it has signed are invalid then
    #[arg(long)]
    finish: bool,
    /// Drop it even if nodes are down that have no new certificate; they must join again
    #[arg(long, requires = "finish")]
    force: bool,
}

/// Begins a replacement, or finishes it, and waits until all servers have followed.
pub(super) async fn rotate(args: RotateCaArgs, session: &Session) -> Result<()> {
    let action = match (args.finish, args.force) {
        (false, _) => AuthorityAction::Begin,
        (true, false) => AuthorityAction::Finish,
        (true, true) => AuthorityAction::Force,
    };
    if args.finish {
        require_new_authority(session).await?;
    }
    let mut progress = act(session, action).await?;
    let mut shown = String::new();
    while !has_arrived(&progress, args.finish) {
        let text = describe(&progress);
        if text != shown {
            say(&text)?;
            shown = text;
        }
        tokio::time::sleep(limits::ROTATION_POLL).await;
        progress = act(session, AuthorityAction::Show).await?;
    }
    if args.finish {
        return say("The certificate authority was replaced. The old one is not trusted any more.");
    }
    say("Servers and clients trust both authorities, and the new one signs certificates.")?;
    if !progress.old_certificates.is_empty() {
        say("\nThese certificates end with the old authority. Agents renew theirs within seconds:\n")?;
        print(&certificates_text(&progress.old_certificates, false))?;
    }
    say(
        "\nBefore you drop the old authority, replace kubeconfigs (`trireme cluster kubeconfig`, `trireme auth kubeconfig`) and \
         restart pods that read the file ca.crt only once. Unused join tokens become invalid. Then run:\n\n  \
         trireme cluster rotate-ca --finish",
    )
}

/// Refuses to lock out the caller.
async fn require_new_authority(session: &Session) -> Result<()> {
    let wanted = act(session, AuthorityAction::Show).await?.certificate_authorities;
    if knows_all(&session.client.connection().authorities(), &wanted) {
        return Ok(());
    }
    let message = "your kubeconfig does not know the new certificate authority, so you would lose access";
    Err(Failure::new(Exit::Conflict, message)
        .help("write a new one first: `trireme cluster kubeconfig --output FILE`")
        .into())
}

/// Returns true if a kubeconfig's authorities begin with those of the servers. The one that signs is first, and a dropped one can follow.
fn knows_all(known: &str, wanted: &str) -> bool {
    known.starts_with(wanted)
}

async fn act(session: &Session, action: AuthorityAction) -> Result<RotateAuthorityResponse> {
    let call = |link: Link| async move {
        let request = RotateAuthorityRequest { action: action.into() };
        KeysClient::new(link.channel).rotate_authority(request).await
    };
    // Each action can be repeated.
    Ok(session.client.read(call).await?)
}

fn has_arrived(progress: &RotateAuthorityResponse, finishes: bool) -> bool {
    if finishes {
        progress.step == 0
    } else {
        progress.step >= STEP_ISSUE && progress.waiting_for.is_empty()
    }
}

fn describe(progress: &RotateAuthorityResponse) -> String {
    let index = usize::try_from(progress.step).unwrap_or_default().saturating_sub(1);
    let step = STEPS.get(index).copied().unwrap_or_default();
    let text = format!("Step {} of {}: {step}", progress.step, STEPS.len());
    if progress.waiting_for.is_empty() {
        text
    } else {
        format!("{text}; waiting for {}", progress.waiting_for.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_waits_for_its_part() {
        let progress = |step, waiting_for: &[&str]| RotateAuthorityResponse {
            step,
            waiting_for: waiting_for.iter().map(|name| (*name).to_owned()).collect(),
            ..RotateAuthorityResponse::default()
        };
        assert!(!has_arrived(&progress(1, &[]), false));
        assert!(!has_arrived(&progress(2, &["b"]), false));
        assert!(has_arrived(&progress(2, &[]), false));
        assert!(!has_arrived(&progress(4, &[]), true));
        assert!(has_arrived(&progress(0, &[]), true));
        assert_eq!(
            describe(&progress(3, &["b", "c"])),
            "Step 3 of 4: servers present certificates of the new authority; waiting for b, c"
        );
    }

    #[test]
    fn a_kubeconfig_can_have_further_authorities() {
        assert!(knows_all("new old", "new old") && knows_all("new old", "new"));
        assert!(!knows_all("old", "new old") && !knows_all("old new", "new old"));
    }
}
