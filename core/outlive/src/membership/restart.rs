//! The order to restart a program, and its acknowledgement.

/// An order to the owner of a program's region: restart the program there, or send it a signal.
///
/// It is repeated until a report [acknowledges](Restarted) its id, or the operator stops waiting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restart {
    /// Random and never 0, so it differs from the ids of other managers too.
    pub id: u64,
    /// The name of a signal to send instead, without `SIG`, such as `HUP`.
    pub signal: Option<String>,
}

/// The outcome of the last [`Restart`]. The default says that the member knows the order, and has
/// had none yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restarted {
    /// The id of the order.
    pub id: u64,
    /// What has failed, for people. Empty if the program is ready again, or the signal was sent.
    pub failure: String,
}
