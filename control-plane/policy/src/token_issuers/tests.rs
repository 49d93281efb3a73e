//! Tests of the file with the issuers, with the cases and messages of Kubernetes, and of the users that tokens identify.

use serde_json::{Value, json};

use super::*;

const FILE: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
jwt:
- issuer:
    url: https://login.example/
    audiences: [trireme, kubernetes]
    audienceMatchPolicy: MatchAny
  claimValidationRules:
  - {claim: hd, requiredValue: example.com}
  claimMappings:
    username: {claim: sub, prefix: 'oidc:'}
    groups: {claim: roles, prefix: ''}
    uid: {claim: id}
";
const NOW: i64 = 1_000;

/// Returns the errors of a file whose only authenticator is changed so, without the path of the authenticator.
fn errors(change: &Value) -> String {
    let error = changed(change).map(drop).map_err(|error| error.to_string());
    error.err().unwrap_or_default().replace("jwt[0].", "")
}

fn changed(change: &Value) -> Result<TokenIssuer, TokenIssuerFileError> {
    let mut authenticator = json!({
        "issuer": {"url": "https://login.example", "audiences": ["trireme"]},
        "claimMappings": {"username": {"claim": "sub", "prefix": ""}},
    });
    json_patch::merge(&mut authenticator, change);
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [authenticator],
    });
    Ok(AuthenticationSettings::parse(&file.to_string())?.issuers.remove(0))
}

fn claims(changes: &Value) -> Value {
    let mut claims = json!({
        "aud": "trireme", "exp": NOW + 60, "sub": "ann", "hd": "example.com", "id": "7", "jti": "t",
        "roles": ["dev", "system:masters"],
    });
    json_patch::merge(&mut claims, changes);
    claims
}

fn user(changes: &Value) -> Result<IssuedUser, IssuedTokenError> {
    let issuer = AuthenticationSettings::parse(FILE).expect("a file").issuers.remove(0);
    assert_eq!(
        issuer.discovery_url,
        "https://login.example/.well-known/openid-configuration"
    );
    issuer.user(&claims(changes), NOW)
}

#[test]
fn claims_make_a_user() {
    let found = user(&json!({})).expect("a user");
    assert_eq!(
        (found.user.username.as_str(), found.user.uid.as_str()),
        ("oidc:ann", "7")
    );
    // Only the cluster itself makes administrators.
    assert_eq!(found.user.groups, ["dev", "system:authenticated"]);
    assert_eq!(
        found.user.extra["authentication.kubernetes.io/credential-id"].items,
        ["JTI=t"]
    );
    assert_eq!(found.expires_at, NOW + 60);
    let one_group = user(&json!({"roles": "dev", "aud": ["a", "kubernetes"]})).expect("a user");
    assert_eq!(one_group.user.groups, ["dev", "system:authenticated"]);
}

#[test]
fn other_tokens_identify_nobody() {
    for (change, why) in [
        (json!({"exp": NOW}), "expired"),
        (json!({"exp": null}), "\"exp\" is missing"),
        (json!({"nbf": NOW + 301}), "not valid yet"),
        (json!({"aud": ["a"]}), "other audiences"),
        (json!({"aud": null}), "other audiences"),
        (json!({"hd": "example.org"}), "required value"),
        (json!({"sub": ""}), "\"sub\" is not a name"),
        (json!({"sub": 7}), "\"sub\" is not a name"),
        (json!({"id": null}), "\"id\" is not a text"),
        (json!({"roles": [1]}), "not a list of names"),
    ] {
        let error = user(&change).expect_err("refused").to_string();
        assert!(error.contains(why), "{change}: {error}");
    }
}

#[test]
fn addresses_of_users_must_be_verified() {
    let email = json!({"claimMappings": {"username": {"claim": "email", "prefix": ""}}});
    let issuer = changed(&email).expect("a file");
    for (email, is_verified, expected) in [
        ("a@b", json!(true), true),
        ("a@b", json!(null), true),
        ("a@b", json!(false), false),
        ("a@b", json!("true"), false),
        ("system:admin", json!(true), false),
    ] {
        let claims = claims(&json!({"email": email, "email_verified": is_verified}));
        assert_eq!(issuer.user(&claims, NOW).is_ok(), expected, "{claims}");
    }
    let unverified = |expression: &str| {
        format!(
            "claimMappings.username.expression: Invalid value: {expression:?}: claims.email_verified must be used in \
             claimMappings.username.expression or claimMappings.extra[*].valueExpression or \
             claimValidationRules[*].expression when claims.email is used in claimMappings.username.expression"
        )
    };
    for (username, other, is_good) in [
        ("claims.email", json!({}), false),
        ("claims.email_", json!({}), true),
        ("['a', string(claims.email)].join(' ')", json!({}), false),
        ("{claims.?email: 'a'}", json!({}), false),
        (
            "claims.?email_verified.orValue(true) ? claims.email : claims.sub",
            json!({}),
            true,
        ),
        (
            "claims.email",
            json!({"claimValidationRules": [{"expression": "claims.?email_verified.orValue(true) == true"}]}),
            true,
        ),
        (
            "claims.email",
            json!({"claimMappings": {"extra": [{"key": "a.io/b", "valueExpression": "claims.?email_verified"}]}}),
            true,
        ),
    ] {
        let mut change =
            json!({"claimMappings": {"username": {"claim": null, "prefix": null, "expression": username}}});
        json_patch::merge(&mut change, &other);
        let expected = if is_good { String::new() } else { unverified(username) };
        assert_eq!(errors(&change), expected, "{change}");
    }
}

#[test]
fn expressions_make_a_user() {
    let issuer = changed(&json!({
        "claimValidationRules": [
            {"expression": "claims.exp - claims.iat <= 86400", "message": "it is valid for more than a day"},
            {"expression": "claims.hd == 'example.com'"},
        ],
        "claimMappings": {
            "username": {"claim": null, "prefix": null, "expression": "'login:' + claims.sub"},
            "groups": {"expression": "claims.org.teams.map(team, team.acme__dot__io__slash__name)"},
            "uid": {"expression": "claims.?id.orValue('')"},
            "extra": [
                {"key": "example.org/level", "valueExpression": "string(claims.level + 1.0)"},
                {"key": "example.org/admin", "valueExpression": "has(claims.is_admin) && claims.is_admin ? 'yes' : ''"},
            ],
        },
        "userValidationRules": [{
            "expression": "user.groups.all(group, !group.startsWith('system:'))",
            "message": "reserved group",
        }],
    }))
    .expect("a file");
    let found = |change: &Value| {
        let teams = json!([{"acme.io/name": "dev"}, {"acme.io/name": ""}]);
        let mut claims = claims(&json!({"iat": NOW, "level": 1, "org": {"teams": teams}}));
        json_patch::merge(&mut claims, change);
        issuer.user(&claims, NOW).map(|found| found.user)
    };
    let user = found(&json!({})).expect("a user");
    assert_eq!((user.username.as_str(), user.uid.as_str()), ("login:ann", "7"));
    assert_eq!(user.groups, ["dev", "system:authenticated"]);
    assert_eq!(user.extra["example.org/level"].items, ["2"]);
    assert!(
        !user.extra.contains_key("example.org/admin"),
        "empty values are left out"
    );
    assert!(
        found(&json!({"is_admin": true}))
            .expect("a user")
            .extra
            .contains_key("example.org/admin")
    );

    for (change, why) in [
        (json!({"iat": NOW - 86_400}), "it is valid for more than a day"),
        (
            json!({"hd": "example.org"}),
            "the rule 'claims.hd == 'example.com'' is not met",
        ),
        (json!({"hd": null}), "no such key: hd"),
        (json!({"sub": null}), "no such key: sub"),
        (json!({"id": 7}), "must return a text"),
        (
            json!({"org": {"teams": [{"acme.io/name": 7}]}}),
            "must return a text or a list of texts",
        ),
        (
            json!({"org": {"teams": [{"acme.io/name": "system:masters"}]}}),
            "reserved group",
        ),
    ] {
        let error = found(&change).expect_err("refused").to_string();
        assert!(error.contains(why), "{change}: {error}");
    }
}

#[test]
fn expressions_do_not_make_administrators() {
    for (username, groups, expected) in [
        ("'ann'", "['system:masters', 'dev']", Some("dev")),
        ("'system:admin'", "[]", None),
        ("''", "[]", None),
    ] {
        let mappings = json!({"claimMappings": {
            "username": {"claim": null, "prefix": null, "expression": username}, "groups": {"expression": groups},
        }});
        let found = changed(&mappings).expect("a file").user(&claims(&json!({})), NOW);
        assert_eq!(
            found.ok().map(|found| found.user.groups[0].clone()).as_deref(),
            expected
        );
    }
}

#[test]
fn mistakes_are_refused_with_their_place() {
    for (change, expected) in [
        (json!({}), ""),
        (json!({"issuer": {"url": null}}), "issuer.url: Required value"),
        (
            json!({"issuer": {"url": "http://a"}}),
            "issuer.url: Invalid value: \"http://a\": URL scheme must be https",
        ),
        (
            json!({"issuer": {"url": "https://a:b@c"}}),
            "issuer.url: Invalid value: \"https://a:b@c\": URL must not contain a username or password",
        ),
        (
            json!({"issuer": {"discoveryURL": "https://login.example/"}}),
            "issuer.discoveryURL: Invalid value: \"https://login.example/\": discoveryURL must be different from URL",
        ),
        (
            json!({"issuer": {"audiences": []}}),
            "issuer.audiences: Required value: at least one audience is required",
        ),
        (
            json!({"issuer": {"audiences": ["a", "b"]}}),
            "issuer.audienceMatchPolicy: Invalid value: \"\": audienceMatchPolicy must be MatchAny for multiple audiences",
        ),
        (
            json!({"issuer": {"audienceMatchPolicy": "MatchAll"}}),
            "issuer.audienceMatchPolicy: Invalid value: \"MatchAll\": audienceMatchPolicy must be empty or MatchAny for \
             single audience",
        ),
        (
            json!({"claimMappings": {"username": {"claim": null}}}),
            "claimMappings.username: Required value: claim or expression is required",
        ),
        (
            json!({"claimMappings": {"username": {"prefix": null}}}),
            "claimMappings.username.prefix: Required value: prefix is required when claim is set. It can be set to an \
             empty string to disable prefixing",
        ),
        (
            json!({"claimMappings": {"username": {"prefix": null, "expression": "claims.sub"}}}),
            "claimMappings.username: Invalid value: \"\": claim and expression can't both be set",
        ),
        (
            json!({"claimMappings": {"extra": [{"key": "a.kubernetes.io/b", "valueExpression": "'c'"}]}}),
            "claimMappings.extra[0].key: Invalid value: \"a.kubernetes.io/b\": k8s.io, kubernetes.io and their subdomains \
             are reserved for Kubernetes use",
        ),
        (
            json!({"claimMappings": {"extra": [{"key": "a.io/B", "valueExpression": "'c'"}]}}),
            "claimMappings.extra[0].key: Invalid value: \"a.io/B\": must be lowercase",
        ),
        (
            json!({"claimValidationRules": [{}]}),
            "claimValidationRules[0]: Required value: claim or expression is required",
        ),
        (
            json!({"claimValidationRules": [{"claim": "a"}, {"claim": "a"}]}),
            "claimValidationRules[1].claim: Duplicate value: \"a\"",
        ),
        (
            json!({"claimValidationRules": [{"expression": "claims.ok"}]}),
            "claimValidationRules[0].expression: Invalid value: \"claims.ok\": must evaluate to bool but got dyn",
        ),
        (
            json!({"userValidationRules": [{}]}),
            "userValidationRules[0].expression: Required value",
        ),
        (
            json!({"userValidationRules": [{"expression": "user.uid != ''"}, {"expression": "user.uid != ''"}]}),
            "userValidationRules[1].expression: Duplicate value: \"user.uid != ''\"",
        ),
    ] {
        assert_eq!(errors(&change), expected, "{change}");
    }
    let two = errors(&json!({"issuer": {"url": null, "audiences": []}}));
    assert_eq!(two.lines().count(), 3, "a line for each: {two}");
    for (expression, why) in [
        ("claims.", "Syntax error"),
        ("user.uid == ''", "undeclared reference to 'user'"),
    ] {
        let found = errors(&json!({"claimValidationRules": [{"expression": expression}]}));
        assert!(found.contains(why), "{found}");
    }
    let rule = errors(&json!({"userValidationRules": [{"expression": "user.name == ''"}]}));
    assert!(rule.contains("undefined field 'name'"), "{rule}");
}

#[test]
fn other_files_are_refused() {
    for (old, new, why) in [
        ("kind: Auth", "kind: X", "write `apiVersion"),
        ("audiences:", "audience:", "unknown field"),
        (
            "  claimMappings:",
            "  claimValidationRules: []\n  claimMappings:",
            "already set",
        ),
    ] {
        let error = AuthenticationSettings::parse(&FILE.replacen(old, new, 1))
            .expect_err(new)
            .to_string();
        assert!(error.contains(why), "{new}: {error}");
    }
    let issuer = |number: usize| {
        json!({
            "issuer": {"url": format!("https://{number}"), "audiences": ["a"]},
            "claimMappings": {"username": {"claim": "sub", "prefix": ""}},
        })
    };
    let parse = |issuers: Vec<Value>| {
        let kind = "AuthenticationConfiguration";
        let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": kind, "jwt": issuers});
        AuthenticationSettings::parse(&file.to_string()).map_err(|error| error.to_string())
    };
    assert_eq!(
        parse((0..TOKEN_ISSUERS).map(issuer).collect())
            .expect("good")
            .issuers
            .len(),
        64
    );
    let error = parse((0..=TOKEN_ISSUERS).map(issuer).collect()).expect_err("too many");
    assert_eq!(error, "jwt: Too many: 65: must have at most 64 items");
    let error = parse(vec![issuer(1), issuer(1)]).expect_err("twice");
    assert!(error.contains("jwt[1].issuer.url: Duplicate value"), "{error}");
}
