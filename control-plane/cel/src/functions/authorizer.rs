//! Functions that put together a permission check, and read its result.

use std::sync::Arc;

use crate::authorizer::{AccessTarget, Check, Decision, ResourceTarget};
use crate::library::Definition;
use crate::names;
use crate::types::LibraryType;
use crate::value::{EvaluationError, Library, Outcome, Value};
use crate::work::Work;

pub(super) const FUNCTIONS: &[Definition] = &[
    Definition("path", path, &["authorizer_path Authorizer.(string) PathCheck"]),
    Definition("group", group, &["authorizer_group Authorizer.(string) GroupCheck"]),
    Definition(
        "serviceAccount",
        service_account,
        &["authorizer_serviceaccount Authorizer.(string, string) Authorizer"],
    ),
    Definition(
        "resource",
        resource,
        &["groupcheck_resource GroupCheck.(string) ResourceCheck"],
    ),
    Definition(
        "subresource",
        |arguments, _| refine(arguments, |target| &mut target.subresource),
        &["resourcecheck_subresource ResourceCheck.(string) ResourceCheck"],
    ),
    Definition(
        "namespace",
        |arguments, _| refine(arguments, |target| &mut target.namespace),
        &["resourcecheck_namespace ResourceCheck.(string) ResourceCheck"],
    ),
    Definition(
        "name",
        |arguments, _| refine(arguments, |target| &mut target.name),
        &["resourcecheck_name ResourceCheck.(string) ResourceCheck"],
    ),
    Definition(
        "fieldSelector",
        |arguments, _| refine(arguments, |target| &mut target.field_selector),
        &["authorizer_fieldselector ResourceCheck.(string) ResourceCheck"],
    ),
    Definition(
        "labelSelector",
        |arguments, _| refine(arguments, |target| &mut target.label_selector),
        &["authorizer_labelselector ResourceCheck.(string) ResourceCheck"],
    ),
    Definition(
        "check",
        check,
        &[
            "pathcheck_check PathCheck.(string) Decision",
            "resourcecheck_check ResourceCheck.(string) Decision",
        ],
    ),
    Definition(
        "errored",
        |arguments, _| of_decision(arguments, |decision| Value::Bool(decision.error.is_some())),
        &["decision_errored Decision.() bool"],
    ),
    Definition(
        "error",
        |arguments, _| {
            of_decision(arguments, |decision| {
                Value::text(decision.error.clone().unwrap_or_default())
            })
        },
        &["decision_error Decision.() string"],
    ),
    Definition(
        "allowed",
        |arguments, _| of_decision(arguments, |decision| Value::Bool(decision.is_allowed)),
        &["decision_allowed Decision.() bool"],
    ),
    Definition(
        "reason",
        |arguments, _| of_decision(arguments, |decision| Value::text(decision.reason.clone())),
        &["decision_reason Decision.() string"],
    ),
];

/// Returns the check at a stage, and the text that it is called with.
fn parts<'v, 'a>(arguments: &'v [Value<'a>], stage: LibraryType) -> Result<(&'v Check<'a>, &'v str), EvaluationError> {
    match arguments {
        [Value::Library(Library::Check(check)), Value::String(text)] if check.stage == stage => Ok((check, text)),
        _ => Err(EvaluationError::no_such_overload()),
    }
}

fn path<'a>(arguments: &[Value<'a>], _: &Work) -> Outcome<'a> {
    let (check, path) = parts(arguments, LibraryType::Authorizer)?;
    if path.trim().is_empty() {
        return Err(EvaluationError::failed("path must not be empty"));
    }
    let mut request = check.request.clone();
    request.target = AccessTarget::Path(path.to_owned());
    Ok(Value::check(check.authorizer, LibraryType::PathCheck, request))
}

fn group<'a>(arguments: &[Value<'a>], _: &Work) -> Outcome<'a> {
    let (check, group) = parts(arguments, LibraryType::Authorizer)?;
    let mut request = check.request.clone();
    request.target = AccessTarget::Resource(ResourceTarget {
        group: group.to_owned(),
        ..ResourceTarget::default()
    });
    Ok(Value::check(check.authorizer, LibraryType::GroupCheck, request))
}

fn service_account<'a>(arguments: &[Value<'a>], _: &Work) -> Outcome<'a> {
    let [
        Value::Library(Library::Check(check)),
        Value::String(namespace),
        Value::String(name),
    ] = arguments
    else {
        return Err(EvaluationError::no_such_overload());
    };
    if !names::dns_subdomain(name).is_empty() {
        return Err(EvaluationError::failed("Invalid service account name"));
    }
    if !names::dns_label(namespace).is_empty() {
        return Err(EvaluationError::failed("Invalid service account namespace"));
    }
    let mut request = check.request.clone();
    request.service_account = Some(((**namespace).to_owned(), (**name).to_owned()));
    Ok(Value::check(check.authorizer, LibraryType::Authorizer, request))
}

fn resource<'a>(arguments: &[Value<'a>], _: &Work) -> Outcome<'a> {
    let (check, resource) = parts(arguments, LibraryType::GroupCheck)?;
    if resource.trim().is_empty() {
        return Err(EvaluationError::failed("resource must not be empty"));
    }
    let mut request = check.request.clone();
    if let AccessTarget::Resource(target) = &mut request.target {
        resource.clone_into(&mut target.resource);
    }
    Ok(Value::check(check.authorizer, LibraryType::ResourceCheck, request))
}

/// Sets a part of a resource check.
fn refine<'a>(arguments: &[Value<'a>], part: fn(&mut ResourceTarget) -> &mut String) -> Outcome<'a> {
    let (check, text) = parts(arguments, LibraryType::ResourceCheck)?;
    let mut request = check.request.clone();
    if let AccessTarget::Resource(target) = &mut request.target {
        text.clone_into(part(target));
    }
    Ok(Value::check(check.authorizer, LibraryType::ResourceCheck, request))
}

fn check<'a>(arguments: &[Value<'a>], _: &Work) -> Outcome<'a> {
    let parts = parts(arguments, LibraryType::ResourceCheck).or_else(|_| parts(arguments, LibraryType::PathCheck));
    let (check, verb) = parts?;
    let mut request = check.request.clone();
    verb.clone_into(&mut request.verb);
    let decision = check.authorizer.authorize(&request);
    Ok(Value::Library(Library::Decision(Arc::new(decision))))
}

fn of_decision<'a>(arguments: &[Value<'a>], function: fn(&Decision) -> Value<'a>) -> Outcome<'a> {
    match arguments {
        [Value::Library(Library::Decision(decision))] => Ok(function(decision)),
        _ => Err(EvaluationError::no_such_overload()),
    }
}
