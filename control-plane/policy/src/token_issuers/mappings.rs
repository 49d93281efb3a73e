//! Turns the claims of a token into a user, by the mappings and rules of its issuer.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use trireme_apimachinery::expressions::Expression;
use trireme_cel::{Bindings, Budget, Value as CelValue};
use trireme_proto::api::authentication::v1::{ExtraValue, UserInfo};
use trireme_world::account_tokens::AUTHENTICATED;

use super::{IssuedTokenError, claim};

/// Variable with the claims of a token.
pub(super) const CLAIMS: &str = "claims";
/// Variable with the user that the claims describe.
pub(super) const USER: &str = "user";

/// Beginning of the names that only the cluster itself gives.
const RESERVED: &str = "system:";
/// Attribute of users with the id of their token.
const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

/// Mappings from claims to a user, and the rules that both must meet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UserMappings {
    /// Claims that must have a value.
    pub(super) required: Vec<(String, String)>,
    pub(super) claim_rules: Vec<Rule>,
    pub(super) username: Mapping,
    pub(super) groups: Option<Mapping>,
    pub(super) uid: Option<Mapping>,
    pub(super) extra: Vec<(String, Expression)>,
    pub(super) user_rules: Vec<Rule>,
}

/// Source of a name, or of several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Mapping {
    /// Value of a claim, after a prefix.
    Claim { name: String, prefix: String },
    /// Value of an expression.
    Expression(Expression),
}

/// Condition with a message for those who do not meet it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) expression: Expression,
    message: String,
}

impl Rule {
    pub(super) fn new(expression: Expression, message: String) -> Self {
        Self { expression, message }
    }
}

impl Mapping {
    pub(super) fn claim(name: &str, prefix: &str) -> Self {
        Self::Claim {
            name: name.to_owned(),
            prefix: prefix.to_owned(),
        }
    }

    pub(super) fn with_prefix(self, prefix: String) -> Self {
        match self {
            Self::Claim { name, .. } => Self::Claim { name, prefix },
            Self::Expression(_) => self,
        }
    }
}

impl UserMappings {
    /// Returns the user that the claims describe.
    pub(super) fn user(&self, claims: &Value) -> Result<UserInfo, IssuedTokenError> {
        for (name, value) in &self.required {
            if claims.get(name).and_then(Value::as_str) != Some(value) {
                return Err(claim(name, "does not have the required value"));
            }
        }
        let mut about_claims = Evaluation::new(CLAIMS, claims);
        about_claims.require(&self.claim_rules)?;
        let mut user = UserInfo {
            username: self.username(claims, &mut about_claims)?,
            uid: self.uid(claims, &mut about_claims)?,
            groups: self.groups(claims, &mut about_claims)?,
            extra: self.extra(claims, &mut about_claims)?,
        };
        if !self.user_rules.is_empty() {
            let user = user_json(&user);
            Evaluation::new(USER, &user).require(&self.user_rules)?;
        }
        if user.username.starts_with(RESERVED) {
            return Err(IssuedTokenError::Reserved(user.username));
        }
        user.groups.retain(|group| !group.starts_with(RESERVED));
        user.groups.push(AUTHENTICATED.to_owned());
        Ok(user)
    }

    fn username(&self, claims: &Value, about_claims: &mut Evaluation<'_>) -> Result<String, IssuedTokenError> {
        match &self.username {
            Mapping::Claim { name, prefix } => {
                let is_verified = claims.get("email_verified");
                if name == "email" && is_verified.is_some_and(|value| value != &Value::Bool(true)) {
                    return Err(claim("email_verified", "is not true"));
                }
                match claims.get(name).and_then(Value::as_str) {
                    None | Some("") => Err(claim(name, "is not a name")),
                    Some(found) => Ok(format!("{prefix}{found}")),
                }
            }
            Mapping::Expression(expression) => match about_claims.text(expression)? {
                name if name.is_empty() => Err(unusable(expression, "a text that is not empty")),
                name => Ok(name),
            },
        }
    }

    fn uid(&self, claims: &Value, about_claims: &mut Evaluation<'_>) -> Result<String, IssuedTokenError> {
        match &self.uid {
            None => Ok(String::new()),
            Some(Mapping::Claim { name, .. }) => {
                let uid = claims.get(name).and_then(Value::as_str);
                uid.map(str::to_owned).ok_or_else(|| claim(name, "is not a text"))
            }
            Some(Mapping::Expression(expression)) => about_claims.text(expression),
        }
    }

    fn groups(&self, claims: &Value, about_claims: &mut Evaluation<'_>) -> Result<Vec<String>, IssuedTokenError> {
        match &self.groups {
            None => Ok(Vec::new()),
            Some(Mapping::Claim { name, prefix }) => {
                let names = texts(claims.get(name)).ok_or_else(|| claim(name, "is not a list of names"))?;
                Ok(names.into_iter().map(|name| format!("{prefix}{name}")).collect())
            }
            Some(Mapping::Expression(expression)) => about_claims.texts(expression),
        }
    }

    fn extra(
        &self,
        claims: &Value,
        about_claims: &mut Evaluation<'_>,
    ) -> Result<BTreeMap<String, ExtraValue>, IssuedTokenError> {
        let mut extra = BTreeMap::new();
        if let Some(id) = claims.get("jti").and_then(Value::as_str) {
            let items = vec![format!("JTI={id}")];
            extra.insert(CREDENTIAL_ID.to_owned(), ExtraValue { items });
        }
        for (key, expression) in &self.extra {
            let items = about_claims.texts(expression)?;
            if !items.is_empty() {
                extra.insert(key.clone(), ExtraValue { items });
            }
        }
        Ok(extra)
    }
}

/// Returns a user as expressions see it: without missing fields.
fn user_json(user: &UserInfo) -> Value {
    let extra = user.extra.iter().map(|(key, value)| (key.clone(), json!(value.items)));
    json!({
        "username": user.username, "uid": user.uid, "groups": user.groups, "extra": Map::from_iter(extra),
    })
}

/// Returns a text or a list of texts; `None` for other values.
pub(super) fn texts(value: Option<&Value>) -> Option<Vec<&str>> {
    match value {
        None | Some(Value::Null) => Some(Vec::new()),
        Some(Value::String(text)) => Some(vec![text]),
        Some(Value::Array(items)) => items.iter().map(Value::as_str).collect(),
        Some(_) => None,
    }
}

/// Evaluations about one token, with a common limit of their cost.
struct Evaluation<'a> {
    bindings: Bindings<'a>,
    budget: Budget,
}

impl<'a> Evaluation<'a> {
    fn new(variable: &'a str, value: &'a Value) -> Self {
        let mut bindings = Bindings::new();
        bindings.bind(variable, CelValue::from_claims(value));
        Self {
            bindings,
            budget: Budget::for_object(),
        }
    }

    fn value(&mut self, expression: &Expression) -> Result<CelValue<'a>, IssuedTokenError> {
        let value = expression.evaluate(&self.bindings, &mut self.budget);
        value.map_err(|error| IssuedTokenError::Expression(error.to_string()))
    }

    /// Returns the value of an expression, which must be a text.
    fn text(&mut self, expression: &Expression) -> Result<String, IssuedTokenError> {
        let text = self.value(expression)?.as_str().map(str::to_owned);
        text.ok_or_else(|| unusable(expression, "a text"))
    }

    /// Returns the value of an expression, which must be a text or a list of texts. Empty ones are left out.
    fn texts(&mut self, expression: &Expression) -> Result<Vec<String>, IssuedTokenError> {
        let text = |value: &CelValue<'_>| value.as_str().map(str::to_owned);
        let texts = match self.value(expression)? {
            CelValue::Null => Some(Vec::new()),
            CelValue::List(items) => items.iter().map(|item| item.ok().as_ref().and_then(text)).collect(),
            value => text(&value).map(|text| vec![text]),
        };
        let mut texts = texts.ok_or_else(|| unusable(expression, "a text or a list of texts"))?;
        texts.retain(|text| !text.is_empty());
        Ok(texts)
    }

    /// Checks that all rules are met.
    fn require(&mut self, rules: &[Rule]) -> Result<(), IssuedTokenError> {
        for rule in rules {
            if self.value(&rule.expression)?.as_bool() != Some(true) {
                let why = format!("the rule '{}' is not met", rule.expression.text());
                return Err(IssuedTokenError::Rule(match &*rule.message {
                    "" => why,
                    message => message.to_owned(),
                }));
            }
        }
        Ok(())
    }
}

fn unusable(expression: &Expression, expected: &str) -> IssuedTokenError {
    IssuedTokenError::Expression(format!("expression '{}' must return {expected}", expression.text()))
}
