"""The private parts of `outlive.transformers`."""
