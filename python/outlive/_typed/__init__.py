"""A dataclass or a pydantic model as the service of a pair."""
