//! Compares Go templates with the output of `kubectl`.
#![allow(clippy::unwrap_used, reason = "tests")]
use serde_json::json;

use super::Template;

/// Templates with what `kubectl` prints for this object.
#[test]
fn templates_render_as_in_kubectl() {
    let object = json!({
        "kind": "List", "big": 1_000_000, "n": 3, "no": false, "text": "a<b", "secret": "czNjcmV0",
        "map": {"b": "2", "a-b": "1"},
        "items": [{"metadata": {"name": "a", "labels": {"x": "1"}}}, {"metadata": {"name": "b"}}],
    });
    for (template, expected) in [
        ("{{.kind}}-{{.missing.b}}", "List-<no value>"),
        (r#"{{range .items}}{{.metadata.name}}{{"\n"}}{{end}}"#, "a\nb\n"),
        (
            "{{range $i, $x := .items}}{{$i}}={{$x.metadata.name}} {{end}}",
            "0=a 1=b ",
        ),
        ("{{range $k, $v := .map}}{{$k}}:{{$v}};{{end}}", "a-b:1;b:2;"),
        ("{{range .none}}x{{else}}none{{end}}", "none"),
        ("{{if .no}}a{{else if eq .n 3}}b{{else}}c{{end}}", "b"),
        ("{{with .map}}{{.b}}{{$.kind}}{{end}}", "2List"),
        ("{{ .big }} {{ .n }} {{ .map }}", "1000000 3 map[a-b:1 b:2]"),
        (r#"{{index .map "a-b"}}{{index .items 1 "metadata" "name"}}"#, "1b"),
        ("{{.secret | base64decode}} {{len .items}}", "s3cret 2"),
        (
            r#"{{printf "%-5s|%3d|%q|%d%%" .kind .n .text .n}}"#,
            r#"List |  3|"a<b"|3%"#,
        ),
        ("a {{- /* comment */ -}} b {{- 1 }}", "ab1"),
        ("{{$n := 0}}{{range .items}}{{$n = .metadata.name}}{{end}}{{$n}}", "b"),
        (r#"{{define "t"}}<{{.}}>{{end}}{{template "t" .kind}}"#, "<List>"),
        (r#"{{if and .n (not .no) (or .none "x")}}yes{{end}}"#, "yes"),
        (
            r#"{{range .items}}{{if eq .metadata.name "b"}}{{break}}{{end}}{{.metadata.name}}{{end}}"#,
            "a",
        ),
        (
            r#"{{exists .items 0 "metadata" "labels"}}{{exists . "none"}}"#,
            "truefalse",
        ),
        ("{{(index .items 0).metadata.name}} {{html .text}}", "a a&lt;b"),
    ] {
        let rendered = template
            .parse::<Template>()
            .and_then(|template| template.render(&object));
        assert_eq!(rendered.as_deref(), Ok(expected), "{template}");
    }
}

#[test]
fn a_strict_template_needs_every_field() {
    let render = |template: &str| {
        let template = template.parse::<Template>().unwrap().strict();
        template.render(&json!({"a": {"b": 1}, "list": [{}]}))
    };
    assert_eq!(render("{{.a.b}}").as_deref(), Ok("1"));
    for template in ["{{.x}}", "{{.x.y}}", "{{range .list}}{{.name}}{{end}}", "{{(.a).c}}"] {
        assert!(render(template).unwrap_err().contains("no entry for key"), "{template}");
    }
}

#[test]
fn wrong_templates_are_refused() {
    for template in [
        "{{.a",
        "{{range .a}}",
        "{{end}}",
        "{{nofunction}}",
        "{{if}}x{{end}}",
        "{{$x}}",
        "{{.n.deeper}}",
        r#"{{template "none"}}"#,
        r#"{{define "t"}}{{template "t"}}{{end}}{{template "t"}}"#,
        r#"{{"a"#,
        "{{index .items 9}}",
    ] {
        let rendered = template
            .parse::<Template>()
            .and_then(|template| template.render(&json!({"n": 1, "items": []})));
        assert!(rendered.is_err(), "{template}: {rendered:?}");
    }
    let nested = "{{if .a}}".repeat(200);
    assert!(nested.parse::<Template>().is_err());
}
