"""How a state of torch becomes the bytes of a snapshot, and back."""
