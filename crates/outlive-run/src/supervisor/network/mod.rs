//! How clients reach the program: forwarding, floating addresses and ports, and what can be wrong
//! with them.

pub(super) mod floating;
pub(super) mod forwarding;
pub(super) mod lockout;
pub(super) mod ports;
