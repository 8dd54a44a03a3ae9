//! How clients reach the program: forwarding and ports, and what can be wrong
//! with them.

pub(super) mod forwarding;
pub(super) mod lockout;
pub(super) mod ports;
