//! Pure decisions about a request: RBAC, audit policy, API Priority and Fairness, and the claims of OIDC tokens.

pub mod audit;
pub mod flow_control;
pub mod rbac;
pub mod token_issuers;
pub mod token_webhook;
