//! Deliberate bugs, with which tests show that the simulation finds them. Other builds have none.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A host takes any volume in the directory for its own copy, and deletes the original.
    TrustsAnyVolume,
    /// A host starts the service although a volume has not arrived.
    ServesWithoutVolume,
    /// The copy of a volume counts against `--ready-within`.
    LimitsCopy,
    /// All hosts stop if a service fails on each.
    GivesServiceUp,
    /// A service stays on a host where it fails, once it has failed on the others.
    NeverTriesAgainElsewhere,
    /// One container in a crash loop fails the project.
    FailsWithSidecar,
    /// A start relies on the engine's list of running containers.
    TrustsEngineList,
    /// A container of `docker compose run` puts the record in doubt.
    DoubtsOneOffJob,
    /// An inspection also clears a doubt that has arisen after it began.
    ClearsLaterDoubt,
    /// A host takes over with a program that has been replaced.
    RunsReplacedProgram,
    /// A new owner does not wait for the end of the last one's lease.
    IgnoresLease,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

impl Bug {
    pub(crate) fn is_planted(self) -> bool {
        cfg_select! {
            test => PLANTED.get() == Some(self),
            _ => false,
        }
    }
}
