"""What an outage leaves behind, without the wait for it."""

import outlive


class AfterOutage:
    """A region whose owner has given up. It writes nothing until it is reopened."""

    def __init__(self, region):
        self.region, self.has_ended = region, True

    @classmethod
    def befall(cls, holder):
        holder._region = cls(holder._region)  # noqa: SLF001

    def reopen(self):
        self.has_ended = False

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.region.close()
        if self.has_ended:
            raise outlive.Unreachable

    def __getattr__(self, name):
        if self.has_ended and name in ("save", "append"):
            raise outlive.Unreachable
        return getattr(self.region, name)
