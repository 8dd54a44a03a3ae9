//! Who calls, what it may do, and how often: authentication, rights, quotas, rate limits, and the
//! audit entries of calls.

pub(crate) mod auth;
pub(crate) mod call;
pub(crate) mod call_audit;
pub(crate) mod open_rate;
pub(crate) mod quota;
pub(crate) mod rate;
pub(crate) mod rights;
