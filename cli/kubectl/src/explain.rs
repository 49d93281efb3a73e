//! `explain` command: shows the documentation of a kind's fields.

use anyhow::Result;
use clap::Args;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::print;
use trireme_cli_runtime::resolve::{api_version, reference};
use trireme_cli_runtime::session::Session;
use trireme_proto::v1::{ApiResource, ExplainField, ExplainRequest, ExplainResponse};

/// Flags of `explain`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme explain pods
  trireme explain deploy.spec.strategy
  trireme explain pods.spec.containers --recursive")]
pub struct ExplainArgs {
    /// TYPE[.FIELD...]
    path: String,
    /// Show all nested fields with their types, without descriptions
    #[arg(long)]
    recursive: bool,
    /// Version of the API, such as `apps/v1`
    #[arg(long, value_name = "GROUP/VERSION")]
    api_version: Option<String>,
    /// Both formats of `kubectl` are the same here
    #[arg(short = 'o', long, hide = true, value_parser = ["plaintext", "plaintext-openapiv2"])]
    output: Option<String>,
}

/// Last element of a path that requests all nested fields.
const RECURSIVE: &str = "*";

/// Width of the text, in columns.
const WIDTH: usize = 80;

/// Runs `trireme explain`.
pub async fn run(args: ExplainArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let mut parts = args.path.split('.');
    let kind = parts
        .next()
        .filter(|k| !k.is_empty())
        .ok_or_else(|| Failure::usage("no kind is named"))?;
    let resource = discovery.resource(kind)?;
    let resource = match &args.api_version {
        None => resource,
        Some(wanted) => {
            let is_wanted = |other: &&ApiResource| other.kind == resource.kind && api_version(other) == *wanted;
            let found = discovery.resources().iter().find(is_wanted);
            found.ok_or_else(|| Failure::new(Exit::NotFound, format!("there is no {} of {wanted}", resource.kind)))?
        }
    };
    let mut path: Vec<String> = parts.map(str::to_owned).collect();
    if args.recursive {
        path.push(RECURSIVE.to_owned());
    }
    let request = ExplainRequest {
        resource: Some(reference(resource, "", "")),
        path,
    };
    let call = |link: trireme_client::Link| {
        let request = request.clone();
        async move {
            trireme_proto::v1::resources_client::ResourcesClient::new(link.channel)
                .explain(request)
                .await
        }
    };
    let answer = session.client.read(call).await?;
    let field = request.path.iter().rfind(|name| *name != RECURSIVE);
    print(&render(&answer, field, args.recursive))
}

fn render(answer: &ExplainResponse, field: Option<&String>, recursive: bool) -> String {
    let (group, version) = answer.api_version.split_once('/').unwrap_or(("", &answer.api_version));
    let mut text = String::new();
    if !group.is_empty() {
        text.push_str(&format!("GROUP:      {group}\n"));
    }
    text.push_str(&format!("KIND:       {}\nVERSION:    {version}\n\n", answer.kind));
    if let Some(field) = field {
        text.push_str(&format!("FIELD: {field} <{}>\n\n", answer.r#type));
    }
    text.push_str("DESCRIPTION:\n");
    text.push_str(&wrap(&answer.description, 4));
    if !answer.fields.is_empty() {
        text.push_str("\nFIELDS:\n");
        for field in &answer.fields {
            add_field(&mut text, field, 1, recursive);
        }
    }
    text
}

fn add_field(text: &mut String, field: &ExplainField, depth: usize, recursive: bool) {
    let indentation = "  ".repeat(depth);
    let required = if field.required { " -required-" } else { "" };
    text.push_str(&format!("{indentation}{}\t<{}>{required}\n", field.name, field.r#type));
    if recursive {
        field
            .fields
            .iter()
            .for_each(|inner| add_field(text, inner, depth + 1, true));
    } else {
        text.push_str(&wrap(&field.description, 4));
        text.push('\n');
    }
}

/// Wraps and indents text. An empty text becomes a placeholder.
fn wrap(text: &str, indentation: usize) -> String {
    let margin = " ".repeat(indentation);
    if text.trim().is_empty() {
        return format!("{margin}<no description>\n");
    }
    let mut out = String::new();
    for paragraph in text.split("\n\n") {
        if !out.is_empty() {
            out.push('\n');
        }
        let mut line = String::new();
        for word in paragraph.split_whitespace() {
            if !line.is_empty() && indentation + line.chars().count() + 1 + word.chars().count() > WIDTH {
                out.push_str(&format!("{margin}{line}\n"));
                line.clear();
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
        out.push_str(&format!("{margin}{line}\n"));
    }
    out
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn looks() {
        let answer = ExplainResponse {
            kind: "Pod".to_owned(),
            api_version: "v1".to_owned(),
            description: "Containers that run together.".to_owned(),
            r#type: "Pod".to_owned(),
            fields: vec![ExplainField {
                name: "spec".to_owned(),
                r#type: "PodSpec".to_owned(),
                description: "What is wanted. ".repeat(10),
                required: true,
                fields: vec![ExplainField {
                    name: "nodeName".to_owned(),
                    r#type: "string".to_owned(),
                    ..Default::default()
                }],
            }],
        };
        expect![[r#"
            KIND:       Pod
            VERSION:    v1

            DESCRIPTION:
                Containers that run together.

            FIELDS:
              spec	<PodSpec> -required-
                What is wanted. What is wanted. What is wanted. What is wanted. What is
                wanted. What is wanted. What is wanted. What is wanted. What is wanted. What
                is wanted.

        "#]]
        .assert_eq(&render(&answer, None, false));
        assert!(render(&answer, None, true).contains("    nodeName\t<string>\n"));
        let field = "spec".to_owned();
        assert!(render(&answer, Some(&field), false).contains("\n\nFIELD: spec <Pod>\n\n"));
    }
}
