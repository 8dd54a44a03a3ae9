"""What can go wrong. Every error is an `Error`, and Python's own kind of error where it has one."""


class Error(Exception):
    """The base of all errors of this package."""


class ContextError(Error):
    """There is no usable context file: start `outlive serve`, or name the file."""


class NotFound(Error, LookupError):
    """There is no region or set of that name or number."""


class Exists(Error, ValueError):
    """There is a region of that name already."""


class Owned(Error):
    """Another process owns the region and is alive."""

    owner: str = ""
    """What it calls itself."""
    generation: int = 0


class Fenced(Error):
    """Another process has taken the region over. This one can never change it again."""

    generation: int = 0
    """The region's present generation; 0 if it is not known."""


class Full(Error, OSError):
    """The unit, its disk, or the region's room for updates is full. A save frees the latter.

    A pair raises it too, if it has no room for its state, for a key or for events.
    """


class TooLarge(Error, ValueError):
    """The region can never hold a set of this size."""

    bytes: int = 0
    limit: int = 0


class NoAccess(Error, PermissionError):
    """The identity in the context file may not do that."""


class Unreachable(Error, ConnectionError):
    """Manager or unit could not be reached for as long as was allowed."""


class Corrupt(Error):
    """What was committed does not verify, or is gone."""

    sequence: int = 0
    """The set that is concerned; 0 if that is not known."""


class TimedOut(Error, TimeoutError):
    """The manager did not get it done in time, and has changed nothing by force."""


class Invalid(Error, ValueError):
    """The call makes no sense for this region or unit."""


class Closed(Error, ValueError):
    """The region was closed."""


class Forked(Closed):
    """The handle belongs to the process that has forked this one. Its session works here, too."""


class Stopped(Closed):
    """An operator has ended the heap with `outlive stop`. It keeps all its commits."""


class Changed(Error):
    """A buffer changed while it was saved, or the save was cancelled. The state before it stays."""


class NotPrimary(Error):
    """The member does not serve, and has not carried out the request."""

    primary: str | None = None
    """The address of the member that does, if it is known."""


class OutcomeUnknown(Error):
    """The primary changed meanwhile, and may have carried out the request.

    With a key, or with a session and a number, send it again.
    """

    primary: str | None = None
    """The address of the new primary, if it is known."""


class NoReply(OutcomeUnknown, TimeoutError):
    """The call's `timeout` has passed. The request may still be carried out."""


class BadKey(Invalid):
    """A key must have 1 to 255 bytes. The command was not carried out."""


class KeyReused(BadKey):
    """The key has been used with another command, or with other arguments."""


class EventsGone(NotFound):
    """A reader's next event is no longer kept, or its id is not one of this state."""


class ServiceError(Error):
    """The service raised an exception for this request."""


class Refused(ServiceError):
    """A command raises this to refuse a request before it has changed anything.

    The pair then has nothing to undo, and the caller gets a `Refused` with the same text.
    """
