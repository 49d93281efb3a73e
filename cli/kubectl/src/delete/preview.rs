//! Shows what is deleted together with a namespace or a CustomResourceDefinition.

use std::io::IsTerminal;

use futures::StreamExt;
use trireme_cli_runtime::holder::Holder;
use trireme_cli_runtime::limits::{PREVIEW_NAMES_MAX, PREVIEWS_MAX, SURVEY_REQUESTS_MAX};
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::resolve::{Discovery, qualified, reference};
use trireme_cli_runtime::resources::Resources;
use trireme_cli_runtime::{tell, tell_part};
use trireme_client::ClientError;
use trireme_proto::v1::{ApiResource, Item, ListResponse};

use super::Victim;

/// Objects that every namespace has, by the plural of their type.
const AUTOMATIC: [(&str, &str); 2] = [("configmaps", "kube-root-ca.crt"), ("serviceaccounts", "default")];

/// Objects of one type, or the reason why they cannot be listed.
type Listed<'d> = (&'d ApiResource, Result<ListResponse, ClientError>);

/// Prints the content of the victims to standard error. Returns false if there is none. A failure to list stops no deletion.
pub(super) async fn show(victims: &[Victim], discovery: &Discovery, resources: &Resources) -> bool {
    let holders = victims
        .iter()
        .filter_map(|victim| Some((victim, Holder::of(&victim.resource)?)));
    let holders: Vec<(&Victim, Holder)> = holders.collect();
    let mut has_shown = false;
    for (victim, holder) in holders.iter().take(PREVIEWS_MAX) {
        let (kinds, namespace) = holder.content(&victim.name, discovery);
        let lists = kinds.into_iter().map(|kind| async move {
            // One more, because an automatic object does not count.
            let limit = PREVIEW_NAMES_MAX as i64 + 1;
            (kind, resources.first_page(&reference(kind, namespace, ""), limit).await)
        });
        let listed: Vec<Listed<'_>> = futures::stream::iter(lists)
            .buffered(SURVEY_REQUESTS_MAX)
            .collect()
            .await;
        if let Some(text) = describe(&listed, *holder) {
            tell_part!(
                "Deleting {} {:?} also deletes:\n{text}",
                qualified(&victim.resource),
                victim.name
            );
            has_shown = true;
        }
    }
    if holders.len() > PREVIEWS_MAX {
        tell!("The content of {} more is not shown.", holders.len() - PREVIEWS_MAX);
        has_shown = true;
    }
    has_shown
}

/// Returns true if a person can answer a question. A script that captures or redirects anything is never asked.
pub(super) fn is_attended() -> bool {
    std::io::stdin().is_terminal() && std::io::stdout().is_terminal() && std::io::stderr().is_terminal()
}

/// Returns a line for each type with objects; `None` if nothing is there to lose.
fn describe(listed: &[Listed<'_>], holder: Holder) -> Option<String> {
    let mut table = Table::new(["Count", "Type", "Names"]);
    let (mut unknown, mut has_claims) = (0, false);
    for (kind, page) in listed {
        let Ok(page) = page else {
            unknown += 1;
            continue;
        };
        let is_automatic =
            |item: &Item| kind.group.is_empty() && AUTOMATIC.contains(&(kind.plural.as_str(), item.name.as_str()));
        let items: Vec<&Item> = page.items.iter().filter(|item| !is_automatic(item)).collect();
        if items.is_empty() {
            continue;
        }
        let name = |item: &&Item| match holder {
            Holder::Definition if kind.namespaced => format!("{}/{}", item.namespace, item.name),
            Holder::Definition | Holder::Namespace => item.name.clone(),
        };
        let mut names: Vec<String> = items.iter().take(PREVIEW_NAMES_MAX).map(name).collect();
        if items.len() > PREVIEW_NAMES_MAX || !page.r#continue.is_empty() {
            names.push("...".to_owned());
        }
        let count = match page.remaining_item_count {
            None if !page.r#continue.is_empty() => format!(">{}", items.len()),
            remaining => (items.len() as i64 + remaining.unwrap_or(0)).to_string(),
        };
        has_claims |= kind.plural == "persistentvolumeclaims";
        table.row([format!("  {count}"), qualified(kind), names.join(", ")]);
    }
    let mut text = table.render(false);
    if has_claims {
        text.push_str(
            "  the data of the claims' volumes, unless their reclaim policy is Retain; no undo brings it back\n",
        );
    }
    if unknown > 0 {
        text.push_str(&format!("  any objects of types that you could not list: {unknown}\n"));
    }
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn page(names: &[&str], remaining: Option<i64>) -> ListResponse {
        let item = |name: &&str| Item {
            name: (*name).to_owned(),
            ..Item::default()
        };
        ListResponse {
            items: names.iter().map(item).collect(),
            r#continue: remaining.map(|_| "more".to_owned()).unwrap_or_default(),
            remaining_item_count: remaining,
            ..ListResponse::default()
        }
    }

    #[test]
    fn content_is_counted_and_an_empty_namespace_has_none() {
        let discovery = Discovery::built_in();
        let kind = |name: &str| discovery.resource(name).unwrap();
        let mut listed = vec![
            (kind("cm"), Ok(page(&["kube-root-ca.crt"], None))),
            (kind("sa"), Ok(page(&["default"], None))),
        ];
        assert_eq!(describe(&listed, Holder::Namespace), None);
        listed.push((kind("pods"), Ok(page(&["a", "b", "c", "d"], Some(8)))));
        listed.push((kind("pvc"), Ok(page(&["data"], None))));
        listed.push((kind("secrets"), Err(ClientError::Decode(String::new()))));
        let text = describe(&listed, Holder::Namespace).unwrap();
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            words.starts_with("12 pod a, b, c, ... 1 persistentvolumeclaim data the data of"),
            "{text}"
        );
        assert!(words.ends_with("could not list: 1"), "{text}");
    }
}
