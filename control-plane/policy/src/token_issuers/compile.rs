//! Checks the mappings and rules of an issuer, and compiles their expressions. Messages are those of Kubernetes.

use std::{collections::BTreeSet, sync::LazyLock};

use trireme_apimachinery::{
    expressions::{Expression, user_type},
    field_error::FieldErrors,
};
use trireme_cel::{Declarations, Type, selects_field};
use trireme_kinds::validation::{names, report};

use super::{
    file::{SentAuthenticator, SentClaimRule, SentExtra, SentMapping, SentMappings, SentPrefixedMapping, SentUserRule},
    mappings::{CLAIMS, Mapping, Rule, USER, UserMappings},
};

/// Domains whose attributes only the cluster itself gives to users.
const RESERVED_DOMAINS: [&str; 2] = ["k8s.io", "kubernetes.io"];
const NO_PREFIX: &str = "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
const TWO_SOURCES: &str = "claim and expression can't both be set";
const UNVERIFIED_EMAIL: &str = "claims.email_verified must be used in claimMappings.username.expression or \
                                claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when \
                                claims.email is used in claimMappings.username.expression";

/// Variables of expressions about a token.
static CLAIM_VARIABLES: LazyLock<Declarations> =
    LazyLock::new(|| Declarations::new().with(CLAIMS, Type::map(Type::String, Type::Dyn)));
/// Variables of expressions about a user.
static USER_VARIABLES: LazyLock<Declarations> = LazyLock::new(|| Declarations::new().with(USER, user_type()));

impl UserMappings {
    /// Reads the mappings and rules of an issuer.
    pub(super) fn of(sent: SentAuthenticator, errors: &mut FieldErrors) -> Self {
        let rules = sent.claim_validation_rules;
        let (required, claim_rules) = errors.field("claimValidationRules", |errors| claim_rules(rules, errors));
        let SentMappings {
            username,
            groups,
            uid,
            extra,
        } = sent.claim_mappings;
        let (username, groups, uid, extra) = errors.field("claimMappings", |errors| {
            let username = errors.field("username", |errors| {
                let mapping = prefixed(username, errors);
                if mapping.is_none() {
                    errors.required("claim or expression is required");
                }
                mapping
            });
            let groups = errors.field("groups", |errors| prefixed(groups, errors));
            let uid = errors.field("uid", |errors| mapping(uid, errors));
            let extra = errors.field("extra", |errors| attributes(extra, errors));
            check_email(username.as_ref(), &extra, &claim_rules, errors);
            (username, groups, uid, extra)
        });
        let rules = sent.user_validation_rules;
        Self {
            required,
            claim_rules,
            // An empty claim identifies no user. The missing mapping was reported.
            username: username.unwrap_or_else(|| Mapping::claim("", "")),
            groups,
            uid,
            extra,
            user_rules: errors.field("userValidationRules", |errors| user_rules(rules, errors)),
        }
    }
}

fn compiled(text: &str, variables: &Declarations, results: &[Type], errors: &mut FieldErrors) -> Expression {
    let expression = Expression::new(text, variables, results);
    // An empty one was reported as missing.
    if let Some(why) = expression.error().filter(|_| !text.is_empty()) {
        errors.invalid(text, why);
    }
    expression
}

/// Returns the claims that must have a value, and the other rules.
fn claim_rules(sent: Vec<SentClaimRule>, errors: &mut FieldErrors) -> (Vec<(String, String)>, Vec<Rule>) {
    let (mut claims, mut expressions) = (BTreeSet::new(), BTreeSet::new());
    let (mut required, mut rules) = (Vec::new(), Vec::new());
    for (index, rule) in sent.into_iter().enumerate() {
        errors.index(index, |errors| match (&*rule.claim, &*rule.expression) {
            ("", "") => errors.required("claim or expression is required"),
            (_, "") => {
                if !rule.message.is_empty() {
                    errors.field("message", |errors| {
                        errors.invalid(&rule.message, "may not be specified when claim is set");
                    });
                }
                if !claims.insert(rule.claim.clone()) {
                    errors.field("claim", |errors| errors.duplicate(&rule.claim));
                }
                required.push((rule.claim, rule.required_value));
            }
            ("", text) => {
                if !rule.required_value.is_empty() {
                    errors.field("requiredValue", |errors| {
                        errors.invalid(&rule.required_value, "may not be specified when expression is set");
                    });
                }
                errors.field("expression", |errors| {
                    if !expressions.insert(text.to_owned()) {
                        errors.duplicate(text);
                    }
                    let expression = compiled(text, &CLAIM_VARIABLES, &[Type::Bool], errors);
                    rules.push(Rule::new(expression, rule.message));
                });
            }
            (claim, _) => errors.invalid(claim, TWO_SOURCES),
        });
    }
    (required, rules)
}

fn user_rules(sent: Vec<SentUserRule>, errors: &mut FieldErrors) -> Vec<Rule> {
    let mut known = BTreeSet::new();
    let rules = sent
        .into_iter()
        .enumerate()
        .map(|(index, SentUserRule { expression, message })| {
            errors.index(index, |errors| {
                errors.field("expression", |errors| {
                    if expression.is_empty() {
                        errors.required("");
                    } else if !known.insert(expression.clone()) {
                        errors.duplicate(&expression);
                    }
                    Rule::new(compiled(&expression, &USER_VARIABLES, &[Type::Bool], errors), message)
                })
            })
        });
    rules.collect()
}

fn prefixed(sent: SentPrefixedMapping, errors: &mut FieldErrors) -> Option<Mapping> {
    let SentPrefixedMapping {
        claim,
        prefix,
        expression,
    } = sent;
    match (&prefix, &*claim, &*expression) {
        (Some(prefix), "", text) if !text.is_empty() => errors.field("prefix", |errors| {
            errors.invalid(prefix, "may not be specified when expression is set");
        }),
        (None, claim, "") if !claim.is_empty() => errors.field("prefix", |errors| {
            errors.required(NO_PREFIX);
        }),
        _ => {}
    }
    let found = mapping(SentMapping { claim, expression }, errors)?;
    Some(found.with_prefix(prefix.unwrap_or_default()))
}

fn mapping(sent: SentMapping, errors: &mut FieldErrors) -> Option<Mapping> {
    let SentMapping { claim, expression } = sent;
    match (&*claim, &*expression) {
        ("", "") => None,
        (claim, "") => Some(Mapping::claim(claim, "")),
        ("", text) => errors.field("expression", |errors| {
            // Claims can have any type. It is checked for each token.
            Some(Mapping::Expression(compiled(text, &CLAIM_VARIABLES, &[], errors)))
        }),
        (claim, _) => {
            errors.invalid("", TWO_SOURCES);
            Some(Mapping::claim(claim, ""))
        }
    }
}

fn attributes(sent: Vec<SentExtra>, errors: &mut FieldErrors) -> Vec<(String, Expression)> {
    let mut known = BTreeSet::new();
    let attributes = sent
        .into_iter()
        .enumerate()
        .map(|(index, SentExtra { key, value_expression })| {
            errors.index(index, |errors| {
                errors.field("key", |errors| {
                    report(&key, names::domain_prefixed_path(&key), errors);
                    if key != key.to_lowercase() {
                        errors.invalid(&key, "must be lowercase");
                    }
                    if is_reserved(&key) {
                        let why = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use";
                        errors.invalid(&key, why);
                    }
                    if !known.insert(key.clone()) {
                        errors.duplicate(&key);
                    }
                });
                let value = errors.field("valueExpression", |errors| {
                    if value_expression.is_empty() {
                        errors.required("");
                    }
                    compiled(&value_expression, &CLAIM_VARIABLES, &[], errors)
                });
                (key, value)
            })
        });
    attributes.collect()
}

fn is_reserved(key: &str) -> bool {
    let domain = key.split('/').next().unwrap_or_default();
    RESERVED_DOMAINS.iter().any(|parent| {
        let rest = domain.strip_suffix(*parent);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    })
}

/// Refuses a user name that is made from an unverified email address.
fn check_email(
    username: Option<&Mapping>,
    extra: &[(String, Expression)],
    claim_rules: &[Rule],
    errors: &mut FieldErrors,
) {
    let Some(Mapping::Expression(username)) = username else {
        return;
    };
    let extra = extra.iter().map(|(_, expression)| expression);
    let rules = claim_rules.iter().map(|rule| &rule.expression);
    let mut all = extra.chain(rules).chain([username]);
    let is_checked = all.any(|expression| selects_field(expression.text(), CLAIMS, "email_verified"));
    if selects_field(username.text(), CLAIMS, "email") && !is_checked {
        errors.field("username", |errors| {
            errors.field("expression", |errors| errors.invalid(username.text(), UNVERIFIED_EMAIL));
        });
    }
}
