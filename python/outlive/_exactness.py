"""What happens to a resume that would not train on as the saved job would have."""

from __future__ import annotations

import warnings

import outlive


def object_to(difference: str, *, exact: bool) -> None:
    """Refuse the resume, or only warn if the program has passed `exact=False`."""
    if exact:
        message = f"{difference}. To accept that, pass exact=False"
        raise outlive.Invalid(message)
    warnings.warn(difference, stacklevel=3)
